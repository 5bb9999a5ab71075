// 200 turns of examples/chat in two tabs of Chromium, under baton dev, through reloads, an approval, a deploy, and kills of the app
// and the owner. The model is the example's stand-in, behind an HTTP server. TURNS replaces the number of turns, from 10 on.
//
//   make test-chat
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { script, standIn } from '../../examples/chat/stand-in.ts'
import { launch } from './clients.mjs'
import { bin as baton, startDev } from '../../sdk/typescript/test/start-dev.js'

const here = path => new URL(path, import.meta.url).pathname
const turns = Number(process.env.TURNS ?? 200),
  id = 'chat:ada:first'
const resultLength = 2000 * 102 + 1 // of 2,000 lines as JSON

/** While this is set, the model waits for it in the middle of the text that follows a tool's result. */
let held
const model = createServer(async (request, response) => {
  Readable.fromWeb(standIn(await json(request), async word => word === 'tab, ' && held).body).pipe(
    response.setHeader('content-type', 'text/event-stream'),
  )
})
const listen = async server => (
  await once(server.listen(0, '127.0.0.1'), 'listening'),
  `127.0.0.1:${server.address().port}`
)
const modelAddress = await listen(model),
  spare = createServer(),
  metrics = await listen(spare)
await once(spare.close(), 'close')

const dev = await startDev(['--port', '0', '--http', metrics, '--', process.execPath, 'main.ts'], {
  cwd: here('../../examples/chat'),
  env: { OPENAI_BASE_URL: `http://${modelAddress}/v1` },
})
const { cluster, log } = dev
const operate = async path => assert.ok((await fetch(new URL(path, cluster.page), { method: 'POST' })).ok, path)
const owner = async () => (await (await fetch(new URL('cluster', cluster.page))).json()).sessions[id]
const runsOf = tool => log.flatMap(line => new RegExp(`${tool} runs for (\\S+)`).exec(line)?.[1] ?? [])

async function until(what, isDone) {
  for (const deadline = Date.now() + 60_000; !(await isDone()); await sleep(20))
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
}

async function logBytes() {
  await until('the first node is ready', () =>
    fetch(`http://${metrics}/readyz`).then(
      response => response.ok,
      () => false,
    ),
  )
  execFileSync(baton, ['settings', '--pki', cluster.pki, '--addr', cluster.nodes[0].mgmt_addr]) // returns when the node has all committed entries
  return Number(/^baton_log_bytes_total (\S+)/m.exec(await (await fetch(`http://${metrics}/metrics`)).text())[1])
}

const afterResult = length => script({ messages: [{ role: 'tool', content: 'x'.repeat(length) }] }).text
const logAnswer = `Let me read the log.readLog: ${resultLength} characters${afterResult(resultLength)}`
const texts = tab => tab.$$eval('article', articles => articles.map(article => article.textContent))
const click = (tab, name) => tab.$eval(`button[name=${name}]`, button => button.click())
const expected = []

/** Waits until a tab has a status, and ends with the expected question and this answer. */
const shows = (tab, status, answer) =>
  until(`"${answer}"`, () =>
    tab.evaluate(
      (status, want) => {
        const articles = [...document.querySelectorAll('article')].slice(-2)
        return (
          document.querySelector('main')?.dataset.status === status &&
          articles.map(article => article.textContent).join('\n') === want
        )
      },
      status,
      `${expected.at(-2)}\n${answer}`,
    ),
  )

async function ask(tab, question, answer) {
  expected.push(question, answer)
  await tab.$eval(
    'input',
    (input, text) => {
      input.value = text
    },
    question,
  )
  await click(tab, 'send')
}

async function test(browser) {
  const tabs = []
  async function openTab() {
    const tab = await (await browser.createBrowserContext()).newPage()
    tab.on('pageerror', error => log.push(`page: ${error}`))
    const url = cluster.urls[tabs.length]
    await until('the node is back', () => fetch(url).then(Boolean, () => false)) // it may be the owner that was killed
    await tab.goto(url)
    await tab.waitForSelector('input')
    tabs.push(tab)
  }

  /** Lets an event happen while all tabs show half of an answer. */
  async function inMidAnswer(question, event) {
    let release
    held = new Promise(resolve => {
      release = resolve
    })
    await ask(tabs.at(-1), question, logAnswer)
    const showHalf = () => Promise.all(tabs.map(tab => shows(tab, 'streaming', logAnswer.split('tab, ')[0])))
    await showHalf()
    await event({ showHalf, release })
    release()
  }

  const events = {
    'a reload': question => inMidAnswer(question, ({ showHalf }) => tabs[0].reload().then(showHalf)),
    'a second tab': question => inMidAnswer(question, ({ showHalf }) => openTab().then(showHalf)),
    async 'an approval in the other tab, and kill -9 of the app while the tool runs'() {
      await ask(
        tabs[0],
        'Restart it',
        `That needs your approval.restart: 11 characters${afterResult('restarted'.length)}`,
      )
      for (const tab of tabs)
        await shows(tab, 'ready', 'That needs your approval.restart: approval-requested Approve Deny')
      assert.deepEqual(runsOf('restart'), [])
      await click(tabs[1], 'approve')
      await until('the tool runs', () => runsOf('restart').length > 0)
      await operate('app/kill')
    },
    'a deploy': question =>
      inMidAnswer(question, async ({ release }) => {
        const from = log.length,
          deployed = operate('app/deploy')
        await until('the old app leaves', () => log.slice(from).some(line => /leaving/.test(line)))
        release()
        await deployed
      }),
    'kill -9 of the app': question => inMidAnswer(question, () => operate('app/kill')),
    'kill -9 of the owner': question => inMidAnswer(question, async () => operate(`nodes/${await owner()}/kill`)),
  }
  const due = new Map(Object.keys(events).map((name, i) => [2 + Math.ceil(((i + 1) * (turns - 4)) / 6), name])),
    cost = new Map()

  await openTab()
  for (let turn = 1; turn <= turns; turn++) {
    const question = `Turn ${turn}: read 2000 lines`,
      before = turn === 2 || turn === turns ? await logBytes() : undefined
    await (due.has(turn) ? events[due.get(turn)](question) : ask(tabs[turn % tabs.length], question, logAnswer))
    for (const tab of tabs) await shows(tab, 'ready', expected.at(-1))
    if (before !== undefined) cost.set(turn, (await logBytes()) - before)
    if (due.has(turn)) console.log(`turn ${turn} has passed ${due.get(turn)}`)
  }

  await openTab()
  await shows(tabs[2], 'ready', expected.at(-1))
  assert.deepEqual(await texts(tabs[2]), expected.slice(-20))
  await tabs[2].waitForSelector('nav ::-p-text(Turn 1: read)')
  for (const tab of tabs) {
    for (let count; (count = (await texts(tab)).length) < expected.length;) {
      await click(tab, 'older')
      await until('older messages', async () => (await texts(tab)).length > count)
    }
    assert.deepEqual(await texts(tab), expected)
  }
  console.log(`three tabs have the exact text of ${turns} turns`)

  assert.deepEqual([runsOf('readLog').length, new Set(runsOf('readLog')).size], [turns - 1, turns - 1])
  assert.deepEqual([runsOf('restart').length, new Set(runsOf('restart')).size], [2, 1])
  assert.deepEqual(
    log.filter(line => line.startsWith('page: ')),
    [],
  )
  console.log('no tool has run again after its result was saved; the interrupted one has run again with its key')
  for (const [turn, bytes] of cost)
    console.log(
      `turn ${turn} has written ${bytes} bytes of log, ${(bytes / (resultLength + logAnswer.length)).toFixed(2)} times its content`,
    )
}

let browser
try {
  await test((browser = await launch('chromium')))
  console.log('PASS')
} catch (error) {
  for (const tab of (await browser?.pages()) ?? [])
    console.error(
      await tab.evaluate(() => [document.querySelector('main')?.dataset.status, document.body.innerText.slice(-700)]),
    )
  console.error(log.slice(-30).join('\n'), '\n', error)
  process.exitCode = 1
} finally {
  await browser?.close()
  model.close().closeAllConnections()
  await dev.stop()
}
