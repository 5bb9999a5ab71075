// A value comes back as it was stored, or is refused. BATON_SEED and BATON_RUNS choose other and more cases.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { inspect } from 'node:util'
import * as fc from 'fast-check'
import { defineSession, list, map, task } from 'baton-sdk'
import { encodeJSON } from '../dist/client/values.js'
import { runAuthorization } from '../dist/authorize-run.js'
import { testCluster, testSession } from 'baton-sdk/testing'

const options = { seed: Number(process.env.BATON_SEED ?? 1), numRuns: Number(process.env.BATON_RUNS ?? 200) }

const keys = fc.oneof(
  fc.string({ unit: 'binary', maxLength: 3 }),
  fc.constantFrom('__proto__', 'toJSON', 'constructor', 'then', '0', '\ud800'),
)
const scalars = fc.oneof(
  fc.constantFrom(null, true, false, -0, 0, '\udc00'),
  fc.double({ noNaN: true, noDefaultInfinity: true }),
  fc.string({ unit: 'binary' }),
)
const objectsOf = values => fc.array(fc.tuple(keys, values), { maxLength: 3 }).map(Object.fromEntries)
const treesOf = leaves =>
  fc.letrec(tie => ({
    tree: fc.oneof({ maxDepth: 4 }, leaves, fc.array(tie('tree'), { maxLength: 3 }), objectsOf(tie('tree'))),
  })).tree

/** Values that JSON would change. Each call makes a new one. */
const oddities = [
  () => NaN,
  () => Infinity,
  () => 1n,
  () => new Date(0),
  () => new Map(),
  () => new Set([1]),
  () => new Uint8Array(1),
  () => /a/,
  () => () => 1,
  () => Symbol('s'),
  () => [undefined],
  () => new Array(2),
  () =>
    new (class Point {
      x = 1
    })(),
  () => new (class Row extends Array {})(),
  () => Object.create(null),
  () => Object.create(Object.create(null)),
  () => new Number(1),
  () => new Error('e'),
  () => 'a'.match(/a/),
  () => ({ [Symbol('key')]: 1 }),
  () => Object.defineProperty({ a: 1 }, 'toJSON', { value: () => 2 }),
  () => Object.create(Object.assign(Object.create(null), { inherited: 1 })),
]
const json = treesOf(scalars)
const anything = treesOf(
  fc.oneof(
    scalars,
    fc.constantFrom(...oddities).map(make => make()),
  ),
)

/** Each route stores a value in a session, and reads it again in a later run. */
const routes = {
  state: {
    store: (tx, value) => {
      tx.state.value = value
    },
    read: view => view.state.value,
  },
  'a list': {
    store: (tx, value) => {
      tx.lines.append(value)
    },
    read: view => view.lines.get(1),
  },
  'a map': { store: (tx, value) => tx.table.set('key', value), read: view => view.table.get('key') },
  'an alarm': { store: (tx, input) => tx.setAlarm('keep', { afterMs: 1, input }) },
  'a message': { store: (tx, input) => tx.send(tx.session).keep(input) },
  'a task and its result': { store: (tx, input) => tx.startTask('echo', input) },
}

/** Returns a function that passes a value through a new session. It resolves to `{ value }` with what has come back, or to `{ error }`. */
function startRoute({ store, read = view => view.state.value }) {
  const keep = (tx, input) => {
    tx.state.value = input
  }
  let given, seen
  const box = defineSession({
    ttlSeconds: 3600,
    state: { value: 'the default' },
    collections: { lines: list(), table: map() },
    calls: { store: tx => store(tx, given), keep },
    queries: {
      async read(view) {
        seen = await read(view)
      },
    },
    alarms: { keep },
    tasks: { echo: task((_, input) => input, { done: (tx, { result }) => keep(tx, result) }) },
  })
  const cluster = testCluster({ box })
  return async value => {
    const session = cluster.open(`box:${cluster.ids.length}`)
    given = value
    try {
      await session.call('store')
    } catch (error) {
      return { error }
    }
    if (session.alarms.length > 0) await cluster.advance(1)
    if (session.tasks.length > 0) await cluster.runTasks()
    await session.query('read')
    return { value: seen }
  }
}

for (const [name, route] of Object.entries(routes)) {
  const roundTrip = startRoute(route)

  test(`JSON comes back equal from ${name}`, () =>
    fc.assert(
      fc.asyncProperty(json, async value => {
        assert.deepEqual(await roundTrip(value), { value })
      }),
      options,
    ))

  test(`any value comes back equal from ${name}, or is refused`, () =>
    fc.assert(
      fc.asyncProperty(anything, async value => {
        const result = await roundTrip(value)
        if (result.error) assert.match(result.error.message, /is not JSON/)
        else assert.deepEqual(result.value, value)
      }),
      options,
    ))
}

test("a client's input arrives as it was", () =>
  fc.assert(
    fc.property(treesOf(scalars), value => {
      assert.deepEqual(JSON.parse(Buffer.from(encodeJSON(value))), value)
    }),
    options,
  ))

/** Returns the paths of the scalars of a value. */
function pathsOf(value) {
  if (typeof value !== 'object' || value === null) return [[]]
  return Object.entries(value).flatMap(([key, member]) => pathsOf(member).map(path => [key, ...path]))
}

const at = (value, path) => path.reduce((parent, key) => parent[key], value)
const typeWith = (state, calls) => ({ box: defineSession({ ttlSeconds: 3600, state, calls }) })

test('an assignment is stored at any depth, also if the default has its value', () =>
  fc.assert(
    fc.asyncProperty(json, fc.nat(), async (value, pick) => {
      const paths = pathsOf({ value })
      fc.pre(paths.length > 0)
      const path = paths[pick % paths.length]
      const cluster = testCluster(
        typeWith(
          { value, other: { kept: 'old' } },
          {
            choose({ state }) {
              at(state, path.slice(0, -1))[path.at(-1)] = at(state, path)
              return state.other.kept
            },
          },
        ),
      )
      const session = cluster.open('box:1')
      await session.call('choose')
      await cluster.deploy(typeWith({ value: 'a new default', other: { kept: 'new' } }))
      assert.deepEqual(session.state, { value, other: { kept: 'new' } })
      cluster.stop()
    }),
    options,
  ))

test('an older version keeps the fields that it does not know, at any depth', () =>
  fc.assert(
    fc.asyncProperty(json, json, async (nested, added) => {
      const newer = typeWith(
        { rows: [], added: null },
        {
          fill({ state }) {
            Object.assign(state, { rows: [{ id: 1, nested }], added })
          },
        },
      )
      const cluster = testCluster(newer),
        session = cluster.open('box:1')
      await session.call('fill')
      await cluster.deploy(
        typeWith(
          { rows: [] },
          {
            edit({ state }) {
              state.rows.unshift({ id: state.rows[0].id++ })
            },
          },
        ),
      )
      await session.call('edit')
      await cluster.deploy(newer)
      assert.deepEqual(session.state, { rows: [{ id: 1 }, { id: 2, nested }], added })
      cluster.stop()
    }),
    options,
  ))

test('a default behaves like a plain value', async () => {
  const value = { list: [3, 1, 2], nested: { on: true } }
  const session = testSession(
    defineSession({
      ttlSeconds: 3600,
      state: { value },
      calls: {
        use({ state }) {
          assert.deepEqual(structuredClone(state.value), value)
          assert.equal(inspect(state.value), inspect(value))
          state.value.list.sort().shift()
          delete state.value.nested.on
        },
      },
    }),
  )
  await session.call('use')
  assert.deepEqual(session.state.value, { list: [2, 3], nested: {} })
})

test('a read that is not awaited fails its run', async () => {
  const session = testSession(
    defineSession({
      ttlSeconds: 3600,
      state: { sold: 0 },
      collections: { stock: map() },
      calls: {
        sell(tx) {
          if (tx.stock.get('tea')) tx.state.sold++
        },
      },
    }),
  )
  await assert.rejects(session.call('sell'), /await the read/)
  assert.equal(session.state.sold, 0)
})

test('work that outlives its run does not end the process, and other rejections do', () => {
  const runWith = failure =>
    execFileSync(
      process.execPath,
      [
        '--input-type=module',
        '--eval',
        `
    import { defineSession, map } from 'baton-sdk'
    import { testSession } from 'baton-sdk/testing'
    import { catchStrayErrors } from './dist/strays.js'
    catchStrayErrors({ error: (_, error) => console.log(error.message) })
    const later = async tx => { await new Promise(resolve => setTimeout(resolve)); ${failure} }
    await testSession(defineSession({ ttlSeconds: 3600, collections: { stock: map() }, calls: { go(tx) { void later(tx) } } })).call('go')
  `,
      ],
      { cwd: new URL('..', import.meta.url), encoding: 'utf8', stdio: 'pipe' },
    )
  assert.match(runWith("await tx.stock.get('tea')"), /await the read/)
  assert.match(runWith("tx.stock.set('tea', 1)"), /await the work/)
  assert.throws(() => runWith("throw new Error('a fault of the app')"), /a fault of the app/)
})

test('a session is migrated before its first request', async () => {
  const cents = defineSession({
    ttlSeconds: 3600,
    stateVersion: 1,
    state: { cents: 0 },
    migrate({ state }) {
      state.cents = state.euros.toFixed(2) * 100
    },
    queries: { price: view => view.state.cents },
  })
  assert.equal(await testSession(cents, { state: { euros: 2 }, stateVersion: 0 }).query('price'), 200)
  assert.equal(await testSession(cents, { stateVersion: 0 }).query('price'), 0)
  await assert.rejects(testSession(cents, { state: { euros: null }, stateVersion: 0 }).query('price'), {
    code: 'upgrade_failed',
  })
  await assert.rejects(testSession(cents, { stateVersion: 2 }).query('price'), { code: 'no_app' })
  const returning = defineSession({
    ttlSeconds: 3600,
    stateVersion: 1,
    migrate: ({ state }) => ({ cents: state.euros * 100 }),
    calls: { use() {} },
  })
  await assert.rejects(testSession(returning, { state: { euros: 2 }, stateVersion: 0 }).call('use'), /return nothing/)
})

test('authorize gets a large integer claim exactly', async () => {
  const type = defineSession({
    ttlSeconds: 3600,
    authorize: ({ id, claims }) => id.startsWith(`doc:${claims.org}:`) && 'call',
  })
  const ask = session =>
    runAuthorization(
      type,
      { kind: 'authorize', session, identity: 'ada', claims: '{"org":1234567890123456789}' },
      undefined,
      {},
    )
  assert.deepEqual(
    [await ask('doc:1234567890123456789:1'), await ask('doc:1234567890123456800:1')],
    [{ permission: 'call', fields: undefined }, { fields: undefined }],
  )
})
