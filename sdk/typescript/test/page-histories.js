// Random histories of a page against real nodes. BATON_SEED repeats one history. BATON_SEARCH=N runs longer histories from the
// seed N on, with restarts of nodes. BATON_MUTANTS=1 takes fixes out of the client. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { connect } from 'baton-sdk/client'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'
import { faults, sourceWith } from './histories/faults.js'
import { History, ListenerBug } from './histories/history.js'
import { sockets, World } from './histories/world.js'

const { BATON_SEED, BATON_SEARCH, BATON_MUTANTS } = process.env
const world = new World()
const open = { open: true }
const range = (first, count) => Array.from({ length: count }, (_, i) => first + i)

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

const faultSteps = ['cut', 'move', 'deploy', 'restart', 'failCredentials']
let faultCount = 0 // of the histories that have passed

/** Runs histories at the same time, each in its own room, and returns the reports of those that fail. */
async function runHistories(connect, seeds, options) {
  const reports = await Promise.all(
    seeds.map(seed => {
      const history = new History(world, connect, { seed, length: 25, patienceMs: 60_000, ...options })
      return history.run().then(
        () => {
          faultCount += history.steps.filter(step => faultSteps.includes(step)).length
          return []
        },
        error => `BATON_SEED=${seed}: ${error.stack}\nafter ${history.steps.join(' ')}`,
      )
    }),
  )
  return reports.flat()
}

before(() => world.start())
after(() => world.stop())

test('a page follows the model', async t => {
  const options = BATON_SEARCH ? { length: 80, restarts: true } : {}
  const seeds = BATON_SEED ? [Number(BATON_SEED)] : range(Number(BATON_SEARCH ?? 1), 8)
  const reports = await runHistories(connect, seeds, options)
  assert.ok(reports.length === 0, reports.join('\n\n'))
  t.diagnostic(`injected ${faultCount} faults`)
})

test('a renewal loses no call, no push and no message of a stream, and presence stays', async t => {
  let tokens = 0
  const ada = connect({ nodes: world.nodes, credentials: () => world.token('ada', ++tokens < 3 ? 2 : 3600) })
  const bob = connect({ nodes: world.nodes, credentials: world.token('bob', 3600) })
  t.after(() => Promise.all([ada.logOut(), bob.logOut()]))
  const room = ada.session('room:renewal', open),
    seen = []
  await room.join()
  room.setPresence('here')
  await new Promise(resolve =>
    bob.session('room:renewal', open).onPresence(others => {
      if (others.length > 0 || seen.length > 0) resolve(seen.push(others.length))
    }),
  )
  const pushes = room.pushes({ after: 0 })
  const stream = room.stream('echo')
  const echoes = stream[Symbol.asyncIterator]()
  for (let n = 0, more = 3; tokens < 3 || more-- > 0; n++) {
    await stream.send({ n })
    await room.call('say', n)
    assert.equal((await echoes.next()).value.n, n)
    assert.equal((await pushes.next()).value.value, n)
  }
  assert.ok(!seen.includes(0))
})

/** Returns a client that logs out at the end of the test. */
function logIn(t, user) {
  const client = connect({ nodes: world.nodes, timeoutMs: 60_000, credentials: world.token(user, 3600) })
  t.after(() => client.logOut())
  return client
}

/** Sends the messages with these numbers, and then the end. */
async function sendAll(stream, numbers, size) {
  for (const n of numbers) await stream.send({ n, size, padding: 'x'.repeat(1000) })
  stream.end()
}

async function readAll(stream) {
  const numbers = []
  for await (const { n } of stream) numbers.push(n)
  return numbers
}

async function checkEchoes(stream, count, size) {
  const numbers = range(1, count)
  const [got] = await Promise.all([readAll(stream), sendAll(stream, numbers, size)])
  assert.deepEqual(got, numbers)
}

test('both sides of a stream send flat out', t =>
  checkEchoes(logIn(t, 'ada').session('room:flat', open).stream('echo'), 600, 5000))

test('a stream that nobody reads stops its messages, and harms no other stream, tab or topic', async t => {
  const room = logIn(t, 'ada').session('room:paused', open)
  const paused = room.stream('echo')
  const numbers = range(1, 40)
  await sendAll(paused, numbers, 100_000)
  while ((await room.query('echoes')) < 20); // a MiB waits in the page, and another in the session

  await checkEchoes(room.stream('echo'), 3, 100_000)
  await checkEchoes(logIn(t, 'bob').session(room.id).stream('echo'), 3, 100_000)
  await room.call('say', 'hello')
  assert.equal((await room.pushes({ after: 0 }).next()).value.value, 'hello')
  assert.ok((await room.query('echoes')) - 6 < numbers.length)
  assert.deepEqual(await readAll(paused), numbers)
})

test('1,000 calls beside 40 unchanged queries and a busy stream', async t => {
  const room = logIn(t, 'ada').session('room:busy', open)
  const looks = range(1, 40).map(() => room.follow('hand'))
  for (const { value } of await Promise.all(looks.map(look => look.next()))) assert.equal(value, 0)
  const changes = Promise.all(looks.map(look => look.next()))
  const dealToOthers = async () => {
    for (const n of range(1, 100)) await room.call('deal', { user: 'bob', n })
  }
  await Promise.all([checkEchoes(room.stream('echo'), 500, 0), ...range(1, 10).map(dealToOthers)])
  await room.call('deal', { user: 'ada', n: 7 })
  for (const { value } of await changes) assert.equal(value, 7)
})

test('a stream has no hole and no double after client_gone', async t => {
  const id = 'room:gone'
  const own = new Set()
  let isOffline = false
  const network = { add: ws => (isOffline ? setImmediate(() => ws.terminate()) : own.add(ws)), delete() {} }
  const room = logIn(t, 'ada').session(id, open)
  const stream = sockets.run(network, () => room.stream('echo'))
  for (const n of range(1, 50)) await stream.send({ n })
  assert.equal((await stream[Symbol.asyncIterator]().next()).value.n, 1)

  const call = assert.rejects(room.call('say', 1), { code: 'client_gone' })
  isOffline = true
  for (const ws of own) ws.terminate()
  await sendAll(stream, range(51, 50))
  // The user's other tabs fill the session, so another user takes the place of the oldest.
  const crowd = logIn(t, 'ada')
  await Promise.all(range(1, 63).map(() => crowd.session(id).join()))
  await logIn(t, 'bob').session(id).join()
  await crowd.logOut()
  isOffline = false

  await call
  assert.deepEqual(await readAll(stream), range(2, 99))
  assert.equal(await room.query('echoes'), 100)
})

test('a client ends when its credentials name another user', { concurrency: true }, t =>
  Promise.all(
    Object.entries({
      'at a renewal': ({ room }) => room.pushes().next(),
      'in a new handle': ({ client, id }) => client.session(id).call('say', 1),
      'in a create': ({ client }) => client.create('room'),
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
        const room = client.session(id, open)
        await room.join()
        user = 'bob'
        await assert.rejects(use({ client, room, id }), { code: 'logged_out' })
        await assert.rejects(room.call('say', 2), { code: 'logged_out' })
        assert.match((await world.backEnd.session(id).snapshot('here')).lastPush, /^0-/)
      }),
    ),
  ),
)

test('a client ends when an open token names another user', async t => {
  let credentials = world.token('ada', 3600)
  const client = connect({ nodes: world.nodes, timeoutMs: 60_000, credentials: () => credentials })
  t.after(() => client.logOut())
  const room = client.session('room:identity-open', open)
  await room.join()
  credentials = await world.backEnd.session('of-bob').openToken({ identity: 'bob' })
  await assert.rejects(client.create({ id: 'of-bob' }), { code: 'logged_out' })
  await assert.rejects(room.call('say', 2), { code: 'logged_out' })
})

test('a JSON Web Token creates no session with a ticket', async t => {
  for (const options of [{}, { id: 'plain' }, { id: 'room:with-ticket' }, { id: 'over-http', identity: 'ada' }])
    await assert.rejects(logIn(t, 'ada').create(options), { code: 'not_authorised' })
})

test('a cached viewer cannot reopen a deleted generated id, even with open', async t => {
  const { id } = await logIn(t, 'ada').create('room')
  assert.match(id, /^room:~[0-9a-f]{40}$/)
  await logIn(t, 'bob').session(id).query('here')
  await world.backEnd.session(id).destroy()
  for (const reopen of [
    () => logIn(t, 'bob').session(id, open).join(),
    () => logIn(t, 'ada').session(id, open).call('say', 1, { idempotencyKey: 'k' }),
    () => world.backEnd.session(id, open).call('say', 1),
  ])
    await assert.rejects(reopen, { code: /^(session_closed|unknown_session)$/ })
  await assert.rejects(world.backEnd.create({ id }), { code: 'bad_session_id' })
})

test('a provider with a cached copy brings a deleted document back only with open', async t => {
  const id = 'doc:deleted'
  await world.backEnd.session(id, open).call('fill', 'plan')
  await world.backEnd.session(id).destroy()
  const visit = options => {
    const copy = new Y.Doc()
    copy.getText().insert(0, 'plan')
    const provider = new BatonProvider(logIn(t, 'bob'), id, copy, options)
    t.after(provider.destroy)
    return new Promise(resolve => {
      provider.on('error', error => resolve(error.code))
      provider.on('synced', () => resolve('synced'))
    })
  }
  assert.match(await visit({}), /^(session_closed|unknown_session)$/)
  assert.match(await visit({ open: false }), /^(session_closed|unknown_session)$/)
  assert.equal(await visit(open), 'synced')
})

test("a session that a back end's call opens has the TTL of its type", async () => {
  const ttlOf = async id => JSON.parse(await world.cluster.baton('session', 'show', id, '--json')).ttl_s
  await world.backEnd.session('doc:template', open).call('fill', 'Agenda')
  assert.equal(await ttlOf('doc:template'), -1)
})

test('six users race for two seats, by WebSocket and HTTP, through a failover', async t => {
  const backEnd = await world.backEnd.create('duel')
  const owner = /"owner": *"(\w+)"/.exec(await world.cluster.baton('session', 'show', backEnd.id, '--json'))[1]
  const outcomes = range(1, 6).map(i =>
    logIn(t, `player${i}`)
      .session(backEnd.id)
      .call('shoot', undefined, i % 2 === 0 ? { idempotencyKey: 'k' } : {})
      .catch(error => error.appCode ?? error),
  )
  await Promise.race(outcomes)
  await world.restart(owner, 'SIGKILL')
  const got = await Promise.all(outcomes)
  const { created, seats } = await backEnd.query('state')
  assert.deepEqual([created, got.sort()], [1, ['full', 'full', 'full', 'full', ...seats.sort()]])
})

test('the faults fit the client', () => Object.keys(faults).forEach(sourceWith))

test('a history fails if', { skip: !BATON_MUTANTS, concurrency: 3 }, t =>
  Promise.all(
    Object.keys(faults).map(name =>
      t.test(name, async t => {
        const faulty = await import(
          `data:text/javascript;base64,${Buffer.from(`${sourceWith(name)}\n//# sourceURL=faulty-client.js`).toString('base64')}`
        )
        const reports = await runHistories(faulty.connect, range(1, 8), { patienceMs: 8000 })
        const expected = reports.filter(report => faults[name].at(-1).test(report))
        assert.notEqual(expected.length, 0, `no history has the expected complaint:\n${reports.join('\n')}`)
        t.diagnostic(`${expected.length} of 8; ${expected[0].split('\n')[0].slice(0, 200)}`)
      }),
    ),
  ),
)
