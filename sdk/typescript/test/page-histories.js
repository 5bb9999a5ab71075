// Random histories of a page against real nodes. BATON_SEED repeats one history. BATON_LONG=N runs N rounds of longer histories with
// new seeds and restarts of nodes, and then takes fixes out of the client. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { connect } from 'baton-sdk/client'
import { faults, sourceWith } from './histories/faults.js'
import { History, ListenerBug } from './histories/history.js'
import { World } from './histories/world.js'

const { BATON_SEED, BATON_LONG } = process.env
const world = new World()
const seedsFrom = (first, count) => Array.from({ length: count }, (_, i) => first + i)

// A browser reports the exception of a listener, and goes on.
const { queueMicrotask } = globalThis
globalThis.queueMicrotask = task =>
  queueMicrotask(() => {
    try {
      task()
    } catch (error) {
      if (!(error instanceof ListenerBug)) throw error
    }
  })

/** Runs histories at the same time, each in its own room, and returns the reports of those that fail. */
async function runHistories(connect, seeds, options) {
  const reports = await Promise.all(
    seeds.map(seed => {
      const history = new History(world, connect, { seed, length: 25, patienceMs: 60_000, ...options })
      return history.run().then(
        () => [],
        error => `BATON_SEED=${seed}: ${error.stack}\nafter ${history.steps.join(' ')}`,
      )
    }),
  )
  return reports.flat()
}

before(() => world.start())
after(() => world.stop())

test('a page follows the model', async () => {
  const firstSeed = BATON_LONG ? Math.floor(Math.random() * 1e9) : 1
  const options = BATON_LONG ? { length: 80, restarts: true } : {}
  for (let round = 0; round < (BATON_LONG && !BATON_SEED ? Number(BATON_LONG) : 1); round++) {
    const seeds = BATON_SEED ? [Number(BATON_SEED)] : seedsFrom(firstSeed + 8 * round, 8)
    const reports = await runHistories(connect, seeds, options)
    assert.ok(reports.length === 0, reports.join('\n\n'))
  }
})

test('a renewal loses no call and no push, and presence stays', async t => {
  let tokens = 0
  const ada = connect({ nodes: world.nodes, credentials: () => world.token('ada', ++tokens < 3 ? 2 : 3600) })
  const bob = connect({ nodes: world.nodes, credentials: world.token('bob', 3600) })
  t.after(() => Promise.all([ada.logOut(), bob.logOut()]))
  const room = ada.session('room:renewal'),
    seen = []
  await room.attach()
  room.setPresence('here')
  await new Promise(resolve =>
    bob.session('room:renewal').onPresence(others => {
      if (others.length > 0 || seen.length > 0) resolve(seen.push(others.length))
    }),
  )
  const pushes = room.pushes({ after: 0 })
  for (let n = 0, more = 3; tokens < 3 || more-- > 0; n++) {
    await room.call('say', n)
    assert.equal((await pushes.next()).value.value, n)
  }
  assert.ok(!seen.includes(0))
})

test('a client ends when its credentials name another user', { concurrency: true }, t =>
  Promise.all(
    Object.entries({
      'at a renewal': ({ room }) => room.pushes().next(),
      'in a new handle': ({ client, id }) => client.session(id).call('say', 1),
      'in an open': ({ client }) => client.open(),
      'over HTTP': ({ client, id }) => client.session(id).call('say', 1, { idempotencyKey: 'k' }),
      'in a list': ({ client }) => client.list('room').next(),
    }).map(([name, use], i) =>
      t.test(name, async t => {
        let user = 'ada'
        const id = `room:identity-${i}`
        const client = connect({
          nodes: world.nodes,
          timeoutMs: 60_000,
          credentials: () => world.token(user, i === 0 ? 2 : 3600),
        })
        t.after(() => client.logOut())
        const room = client.session(id)
        await room.attach()
        user = 'bob'
        await assert.rejects(use({ client, room, id }), { code: 'logged_out' })
        await assert.rejects(room.call('say', 2), { code: 'logged_out' })
        assert.match((await world.backEnd.session(id).snapshot('here')).lastPush, /^0-/)
      }),
    ),
  ),
)

test('the faults fit the client', () => Object.keys(faults).forEach(sourceWith))

test('a history fails if', { skip: !BATON_LONG || Boolean(BATON_SEED), concurrency: 3 }, t =>
  Promise.all(
    Object.keys(faults).map(name =>
      t.test(name, async t => {
        const faulty = await import(
          `data:text/javascript;base64,${Buffer.from(`${sourceWith(name)}\n//# sourceURL=faulty-client.js`).toString('base64')}`
        )
        const reports = await runHistories(faulty.connect, seedsFrom(1, 8), { patienceMs: 8000 })
        assert.notEqual(reports.length, 0)
        t.diagnostic(`${reports.length} of 8; ${reports[0].split('\n')[0].slice(0, 200)}`)
      }),
    ),
  ),
)
