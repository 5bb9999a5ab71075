// What the users of a site see when a machine of its store fails. README.md describes the flags and the output.
import { spawnSync } from 'node:child_process'
import { appendFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { faults } from './faults.mjs'
import { stores } from './stores.mjs'

const here = file => fileURLToPath(new URL(file, import.meta.url))

const { values: flags } = parseArgs({
  options: {
    stores: { type: 'string', default: Object.keys(stores).join() },
    faults: { type: 'string', default: Object.keys(faults).join() },
    runs: { type: 'string', default: '5' },
    users: { type: 'string', default: '50' },
    down: { type: 'string', default: '10' },
    dir: { type: 'string', default: here('../../../run/failovers') },
  },
})

function fail(message) {
  console.error(message)
  process.exit(1)
}

function choose(flag, table) {
  const names = flags[flag].split(',')
  if (!names.every(name => name in table)) fail(`--${flag} takes some of ${Object.keys(table)}`)
  return names
}

function positive(flag) {
  const number = Number(flags[flag])
  if (!(number > 0)) fail(`--${flag} takes a positive number`)
  return number
}

/** Runs one cluster, and returns its lines of results. */
function runCluster(options) {
  const root = mkdtempSync(resolve(flags.dir, `${options.store}-`))
  const namespaces = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']
  const command = [process.execPath, here('cluster.mjs'), JSON.stringify({ ...options, root })]
  const { status, stdout } = spawnSync('unshare', [...namespaces, ...command], { stdio: ['ignore', 'pipe', 'inherit'] })
  process.stdout.write(stdout ?? '')
  if (status !== 0) fail(`the run of ${options.store} has failed; its logs are in ${root}`)
  rmSync(root, { recursive: true })
  return stdout
}

const options = { faults: choose('faults', faults), users: positive('users'), downMs: positive('down') * 1000 }
if (process.getuid() !== 0) fail('this benchmark needs root, for its loop devices')

const results = resolve(flags.dir, 'results.jsonl')
mkdirSync(flags.dir, { recursive: true })
writeFileSync(results, '')
for (let run = 0; run < positive('runs'); run++) {
  for (const store of choose('stores', stores))
    appendFileSync(results, runCluster({ ...options, store, idle: run === 0 }))
}
spawnSync(process.execPath, [here('report.mjs'), results, resolve(flags.dir, 'failovers.svg')], { stdio: 'inherit' })
