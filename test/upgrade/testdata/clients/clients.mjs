// An app, a back end and a page for TestWayFromTheOldRelease, on the SDK of the old release. The argument is the round.
import assert from 'node:assert/strict'
import { setTimeout } from 'node:timers/promises'
import { defineSession, serve, task } from 'baton-sdk'
import { backEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'

const round = Number(process.argv[2])

const order = defineSession({
  ttlSeconds: 3600,
  state: { calls: 0, heard: 0, charged: [], shipped: [] },
  authorizeOpen: () => true,
  authorize: () => 'call',
  calls: {
    count: tx => ++tx.state.calls,
    place: tx => void tx.startTask('checkout', null),
    markPaid: (tx, chargedIn) => void tx.state.charged.push(chargedIn),
    approve: tx => void tx.resolve('checkout', 'approval', true, { early: true }),
  },
  queries: { state: view => view.state },
  streams: { talk: { message: (tx, s) => void s.send(++tx.state.heard) } },
  tasks: {
    checkout: task(
      async t => {
        const chargedIn = await t.step('charge', () => round)
        await t.commit('paid', 'markPaid', chargedIn)
        await t.waitFor('approval', { timeoutMs: 3_600_000 })
        return chargedIn
      },
      { done: (tx, { result }) => void tx.state.shipped.push(result) },
    ),
  },
})

await serve({ order })
const session = backEnd().session('order:1')
assert.equal(await session.call('count', null, { open: true, idempotencyKey: 'first' }), 1)
assert.equal(await session.call('count', null, { idempotencyKey: `round ${round}` }), round + 1)

// The stream is still open when this process ends.
const credentials = await session.openToken({ identity: 'ada' })
const stream = connect({ nodes: process.env.BATON_NODES, credentials }).session('order:1').stream('talk')
await stream.send('hello')
assert.equal((await stream[Symbol.asyncIterator]().next()).value, round)

await session.call(round === 1 ? 'place' : 'approve')
let state
do {
  await setTimeout(50)
  state = await session.query('state')
} while ((round === 1 ? state.charged : state.shipped).length === 0)
assert.deepEqual(state, { calls: round + 1, heard: round, charged: [1], shipped: round === 1 ? [] : [1] })
process.exit()
