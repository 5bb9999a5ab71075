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
globalThis.queueMicrotask = task => queueMicrotask(() => {
  try {
    task()
  } catch (error) {
    if (!(error instanceof ListenerBug)) throw error
  }
})

/** Runs histories at the same time, each in its own room, and returns the reports of those that fail. */
async function runHistories(connect, seeds, options) {
  const reports = await Promise.all(seeds.map(seed => {
    const history = new History(world, connect, { seed, length: 25, patienceMs: 60_000, ...options })
    return history.run().then(() => [], error => `BATON_SEED=${seed}: ${error.stack}\nafter ${history.steps.join(' ')}`)
  }))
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

test('the faults fit the client', () => Object.keys(faults).forEach(sourceWith))

test('a history fails if', { skip: !BATON_LONG || Boolean(BATON_SEED), concurrency: 3 }, t => Promise.all(Object.keys(faults).map(name => t.test(name, async t => {
  const faulty = await import(`data:text/javascript;base64,${Buffer.from(`${sourceWith(name)}\n//# sourceURL=faulty-client.js`).toString('base64')}`)
  const reports = await runHistories(faulty.connect, seedsFrom(1, 8), { patienceMs: 8000 })
  assert.notEqual(reports.length, 0)
  t.diagnostic(`${reports.length} of 8; ${reports[0].split('\n')[0].slice(0, 200)}`)
}))))
