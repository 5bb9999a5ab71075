// Runs beside the release's JavaScript client: node client.mjs URL.... It prints a line for each round of calls,
// and exits with 0 when its input ends, or with 1 at the first error.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../internal/gateway/web/jsclient/baton.mjs'

process.stdin.on('end', () => process.exit(0)).resume()
const client = connect({ nodes: process.argv.slice(2) })
const sessions = Array.from({ length: 8 }, (_, i) => client.session(`js-${i}`))
for (const s of sessions) await s.open({ ttlSeconds: 3600 })
for (let round = 1; ; round++) {
  for (const s of sessions) assert.equal(await s.incr('n'), round)
  const visit = await client.open()
  assert.equal(await visit.incr('n'), 1)
  await visit.close()
  console.log(round)
  await sleep(50)
}
