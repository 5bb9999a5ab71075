// node report.mjs RESULTS [CHART] prints the tables of results, and draws the chart as SVG.
import { readFileSync, writeFileSync } from 'node:fs'

const STORES = {
  baton: { title: "Baton's store", colour: '#1f6fb5' },
  'baton-redis': { title: "Baton's Redis port", colour: '#7fb5e0' },
  redis: { title: 'Redis, usual settings', colour: '#c0392b' },
  'redis-tuned': { title: 'Redis, tuned', colour: '#e8a33d' },
}
const FAULTS = {
  planned: 'planned switch',
  kill: 'process killed',
  vanish: 'machine lost',
  partition: 'partition',
  pause: 'machine paused',
  power: 'power cut of all',
}

const [resultsFile, chartFile] = process.argv.slice(2)
const results = readFileSync(resultsFile, 'utf8').trim().split('\n').map(JSON.parse)
const stores = Object.keys(STORES).filter(store => results.some(result => result.store === store))
const faults = Object.keys(FAULTS).filter(fault => results.some(result => result.fault === fault))

const median = numbers => numbers.toSorted((a, b) => a - b)[numbers.length >> 1]
const count = number => number.toLocaleString('en-US')
const seconds = ms => `${(ms / 1000).toFixed(1)} s`

/** Summarizes the runs of one store in one fault. */
function summarize(store, fault) {
  const runs = results.filter(result => result.store === store && result.fault === fault)
  const waits = runs.map(run => run.waitMs)
  const summary = { waitMs: median(waits), worstMs: Math.max(...waits) }
  for (const field of ['changes', 'logouts', 'lost', 'doubled', 'undone', 'loggedOut', 'failed', 'unchecked']) {
    summary[field] = runs.reduce((sum, run) => sum + run[field], 0)
  }
  return summary
}

function printTable(heads, rows) {
  console.log(`| ${heads.join(' | ')} |\n${'|---'.repeat(heads.length)}|`)
  for (const row of rows) console.log(`| ${row.join(' | ')} |`)
  console.log()
}

function shortRow(store) {
  const summaries = faults.map(fault => summarize(store, fault))
  const total = field => count(summaries.reduce((sum, summary) => sum + summary[field], 0))
  const waits = ['kill', 'partition', 'power'].filter(fault => faults.includes(fault))
  const waited = waits.map(fault => seconds(summarize(store, fault).waitMs))
  return [STORES[store].title, total('lost'), total('undone'), waited.join('; ')]
}

function longRow(store, fault) {
  const summary = summarize(store, fault)
  return [
    store === stores[0] ? FAULTS[fault] : '',
    STORES[store].title,
    `${count(summary.lost)} of ${count(summary.changes)}`,
    `${count(summary.undone)} of ${count(summary.logouts)}`,
    count(summary.loggedOut),
    count(summary.failed),
    `${seconds(summary.waitMs)}; ${seconds(summary.worstMs)}`,
  ]
}

function drawChart() {
  const [left, rowHeight, groupHeight] = [270, 17, stores.length * 17 + 14]
  const longest = Math.max(...results.map(result => result.waitMs ?? 0))
  const pixels = ms => Math.round((ms / longest) * 300)
  const text = (x, y, words, attributes = '') => `<text x="${x}" y="${y + 11}" ${attributes}>${words}</text>`

  const bars = faults.flatMap((fault, group) =>
    stores.flatMap((store, row) => {
      const { waitMs, worstMs, lost, undone } = summarize(store, fault)
      const y = 44 + group * groupHeight + row * rowHeight
      const damage = lost + undone > 0 ? `${count(lost)} changes lost, ${count(undone)} logouts undone` : ''
      const label = `${seconds(waitMs)}<tspan dx="10" fill="#c0392b" font-weight="bold">${damage}</tspan>`
      return [
        ...(row === 0 ? [text(10, y, FAULTS[fault], 'font-weight="bold"')] : []),
        text(left - 8, y, STORES[store].title, 'text-anchor="end"'),
        `<path d="M${left} ${y + 7}h${pixels(worstMs)}m0 -4v8" stroke="#555"/>`,
        `<rect x="${left}" y="${y}" width="${pixels(waitMs)}" height="14" fill="${STORES[store].colour}"/>`,
        text(left + pixels(worstMs) + 6, y, label),
      ]
    }),
  )
  const size = `width="880" height="${44 + faults.length * groupHeight}"`
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} font-family="sans-serif" font-size="12" fill="#222">`,
    `<rect ${size} fill="#fff"/>`,
    text(10, 10, "A user's longest wait for a page: the median of the runs, and a line to the worst", 'font-size="14"'),
    ...bars,
    '</svg>\n',
  ].join('\n')
}

printTable(
  ['store', 'changes lost', 'logouts undone', 'longest wait: kill; partition; power cut'],
  stores.map(shortRow),
)
printTable(
  [
    'fault',
    'store',
    'changes lost',
    'logouts undone',
    'users logged out',
    'failed pages',
    'longest wait: median; worst',
  ],
  faults.flatMap(fault => stores.map(store => longRow(store, fault))),
)
for (const store of stores) {
  const own = results.filter(result => result.store === store)
  const total = field => own.reduce((sum, result) => sum + (result[field] ?? 0), 0)
  const idle = median(own.flatMap(result => result.idleMiB ?? []))
  console.log(`${STORES[store].title}: ${idle} MiB idle, ${total('doubled')} doubled, ${total('unchecked')} unchecked`)
}
if (chartFile) writeFileSync(chartFile, drawChart())
