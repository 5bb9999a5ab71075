// Runs beside the release's JavaScript client: node client.mjs URL.... It prints a line for each round of calls,
// and exits with 0 when its input ends, or with 1 at the first error.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { open } from './baton.js'
import { incr } from './kv.js'

process.stdin.on('end', () => process.exit(0)).resume()
const nodes = process.argv.slice(2)
const sessions = []
for (let i = 0; i < 8; i++) sessions.push(await open(nodes, { id: `js-${i}` }))
for (let round = 1; ; round++) {
  for (const s of sessions) assert.equal(Number(await incr(s, 'n')), round)
  const visit = await open(nodes)
  assert.equal(Number(await incr(visit, 'n')), 1)
  await visit.close()
  console.log(round)
  await sleep(50)
}
