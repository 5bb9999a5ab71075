// Checks that one account blocks nobody else (P9), and that honest users do not notice the limits.
//
//   make build sdk && node test/quotas/run.mjs SCENARIO
//
// Each scenario has a process and a node of its own. BATON_BIN names another program than bin/baton.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import * as greedy from './greedy.mjs'
import * as honest from './honest.mjs'
import { startSite } from './site.mjs'

/** Ends a scenario whose work waits for ever. */
const hangMs = 180_000

const name = process.argv[2]
const group = [greedy, honest].find(group => name in group.scenarios)
assert.ok(group, `name a scenario: ${Object.keys({ ...greedy.scenarios, ...honest.scenarios }).join(', ')}`)

console.log(`== ${name}`)
const site = await startSite(group.sizes)
let failure = await Promise.race([
  group.scenarios[name](site).catch(error => error),
  new Promise(resolve => process.on('unhandledRejection', resolve)),
  sleep(hangMs, 'the scenario hangs'),
  site.cluster.nodes[0].ended.then(() => 'the node has ended'),
])
try {
  const peakMiB = site.readPeakMiB()
  console.log(`the node's peak is ${peakMiB} of ${group.sizes.memoryMiB} MiB`)
  assert.ok(peakMiB <= group.sizes.memoryMiB, 'the node has exceeded its memory')
} catch (error) {
  failure ??= error
}
if (failure) {
  console.error(failure)
  for (const command of ['status', 'settings']) console.error(await site.cluster.baton(command).catch(String))
}
await site.cluster.stop(Boolean(failure))
console.log(`${failure ? 'FAIL' : 'ok'} ${name}, ${Math.round(process.uptime())} s`)
process.exit(failure ? 1 : 0)
