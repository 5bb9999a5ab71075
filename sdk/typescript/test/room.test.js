import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AppError, defineSession, list, map, relay, shape } from 'baton-sdk'
import { z } from 'zod'
import { connectApp, gate } from './peer.js'

const ada = { id: 'ada', identity: 'ada', tab: '~1' }

/** A counter in memory, which notes each build. */
function counter(builds, more) {
  return defineSession({
    ttlSeconds: 3600,
    state: { n: 0 },
    signals: { add: z.number(), sum: shape(), cursor: relay() },
    memory(view) {
      builds.push(view.state.n)
      return { n: view.state.n }
    },
    saveMemory(tx) {
      tx.state.n = tx.memory.n
    },
    onSignal: {
      add(live, n, from) {
        live.to(from).sendSignal('sum', (live.memory.n += n))
      },
    },
    calls: {
      add: tx => ++tx.memory.n,
      peek: tx => tx.peekMemory().n,
      refuse(tx) {
        throw new AppError('no', String(tx.peekMemory().n))
      },
      fail(tx) {
        throw new AppError('no', String(++tx.memory.n))
      },
    },
    queries: { read: view => view.memory },
    ...more,
  })
}

const run = (peer, name, version, next, fields) =>
  peer.exchange(name, { epoch: '1', state: { n: 5 }, version, next, ...fields })

test('memory lasts while the changes to it are committed', async t => {
  const builds = [],
    { peer } = await connectApp(t, counter(builds))
  assert.deepEqual(peer.hello.types.s.signals, { cursor: { relay: true }, add: {} })
  assert.deepEqual(await run(peer, 'add', 'v1', 'v2'), {
    type: 'result',
    id: 1,
    reply: 6,
    put: { n: 6 },
    advance: true,
  })
  assert.equal((await peer.exchange('add', { epoch: '1', version: 'v2', next: 'v3' })).reply, 7)
  assert.deepEqual(await run(peer, 'peek', 'v3', 'v4'), { type: 'result', id: 3, reply: 7 })
  assert.equal((await run(peer, 'refuse', 'v3', 'v5')).error.message, '7')
  assert.equal((await run(peer, 'peek', 'v3', 'v6')).reply, 7)
  assert.match((await run(peer, 'read', 'v3', undefined, { kind: 'query' })).error.message, /a query has no memory/)
  assert.equal((await run(peer, 'peek', 'v1', 'v7', { epoch: '0' })).reply, 5, 'a former owner has its own memory')
  assert.equal((await run(peer, 'peek', 'v3', 'v8')).reply, 7)
})

test('memory is built again after a change that was not committed', async t => {
  const builds = [],
    { peer } = await connectApp(t, counter(builds))
  await run(peer, 'add', 'v1', 'dropped')
  assert.equal((await run(peer, 'peek', 'v1', 'v2')).reply, 5)
  await run(peer, 'fail', 'v1', 'v3')
  assert.equal((await run(peer, 'peek', 'v1', 'v4')).reply, 5)
  assert.equal((await run(peer, 'peek', 'elsewhere', 'v5', { state: { n: 9 } })).reply, 9)
  assert.deepEqual(builds, [5, 5, 5, 9])
})

test('a cancelled run cannot change the memory of later runs', async t => {
  const slow = gate(),
    ended = gate()
  const { peer } = await connectApp(
    t,
    counter([], {
      calls: {
        async slow(tx) {
          const { memory } = tx
          await slow
          memory.n = -1
          assert.throws(() => tx.memory)
          ended.open()
        },
        peek: tx => tx.peekMemory().n,
      },
    }),
  )
  await run(peer, 'peek', 'v1', 'v2')
  const message = peer.run('slow', { epoch: '1', next: 'v3' })
  peer.send(message, { type: 'cancel', id: message.id })
  assert.equal((await run(peer, 'peek', 'v1', 'v4')).reply, 5)
  slow.open()
  await ended
  assert.equal((await run(peer, 'peek', 'v1', 'v5')).reply, 5)
})

test('memory is built from collections', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      collections: { words: list() },
      memory: async view => (await view.words.get(1)).toUpperCase(),
      calls: { peek: tx => tx.peekMemory() },
    }),
  )
  const { id, select, load } = await run(peer, 'peek', 'v1', 'v2')
  assert.deepEqual([select, load], [{ list: 'words', number: 1 }, true])
  peer.send({ type: 'page', id, items: [{ number: 1, value: 'a' }] })
  assert.equal((await peer.receive()).reply, 'A')
})

/** Gives the app a room, and serves its first load. */
async function host(peer, id = 100, session = 's:1', { ticks } = {}) {
  peer.send({ type: 'room', id, session, epoch: '1' }, { type: 'update', id, members: [ada], version: 'v1' })
  const first = await peer.receive()
  if (first.type === 'busy') return first
  assert.deepEqual([first.type, first.kind], ['call', 'load'])
  await run(peer, 'memory', 'v1', 'v2', { kind: 'load', session })
  peer.send({ type: 'reply', id }, { type: 'update', id, version: 'v1' })
  if (ticks) return
  // A run that overtakes the end of the load would make the room doubt its memory, and load again after a while.
  peer.send({ type: 'update', id, mark: 1 })
  assert.equal((await peer.receive()).type, 'mark')
}

const add = value => ({ name: 'add', value, from: ada })

test('a room handles signals, and saves its memory when it stops', async t => {
  const { peer, lines } = await connectApp(t, counter([]))
  await host(peer)
  peer.send({ type: 'update', id: 100, signals: [add('text'), add(2)], mark: 9 })
  assert.deepEqual(await peer.receiveBatch(), [
    { type: 'signals', id: 100, signals: [{ name: 'sum', value: 7, to: 'ada' }] },
    { type: 'mark', id: 100, mark: 9 },
  ])
  assert.match(lines.at(-1), /the signal add of "s:1" failed: TypeError: add: .*number/)
  peer.send({ type: 'update', id: 100, stop: true }, { type: 'update', id: 100, signals: [add(100)] })
  assert.equal((await peer.receive()).kind, 'save')
  assert.deepEqual((await run(peer, 'saveMemory', 'v1', 'v3', { kind: 'save' })).put, { n: 7 })
  peer.send({ type: 'reply', id: 100 })
  assert.deepEqual(await peer.receive(), { type: 'result', id: 100 })
})

test('a room loads its memory again when the node has dropped a change', async t => {
  const { peer } = await connectApp(t, counter([]))
  await host(peer)
  await run(peer, 'add', 'v1', 'dropped')
  peer.send({ type: 'update', id: 100, version: 'v1' })
  assert.equal((await peer.receive()).kind, 'load')
  await run(peer, 'memory', 'v1', 'v3', { kind: 'load' })
  peer.send({ type: 'reply', id: 100 }, { type: 'update', id: 100, signals: [add(1)] })
  assert.equal((await peer.receive()).signals[0].value, 6)
})

test('a tick commits when it calls, and learns that its room has ended', async t => {
  let ticks = 0,
    reply
  const { peer } = await connectApp(
    t,
    counter([], {
      tick: {
        hz: 100,
        run(live) {
          if (++ticks === 3) reply = live.call('add', live.members.length)
        },
      },
    }),
  )
  await host(peer, 100, 's:1', { ticks: true })
  assert.deepEqual(await peer.receive(), { type: 'call', id: 100, kind: 'call', name: 'add', value: 1 })
  peer.send({ type: 'cancel', id: 100 })
  await assert.rejects(reply, { code: 'client_gone' })
})

test('the memory of all sessions is bounded', async t => {
  const builds = [],
    { peer } = await connectApp(t, counter(builds), { memoryBytes: 300 << 10 })
  for (const session of ['s:1', 's:2', 's:3', 's:4', 's:5', 's:6', 's:6', 's:1'])
    await run(peer, 'peek', 'v1', 'v2', { session })
  assert.equal(builds.length, 7, 'only the least recently used was dropped')
  for (const id of [101, 102, 103]) assert.equal(await host(peer, id, `s:${id}`), undefined)
  assert.deepEqual(await host(peer, 104, 's:104'), { type: 'busy', id: 104 })
  peer.send({ type: 'cancel', id: 101 })
  assert.equal(await host(peer, 105, 's:105'), undefined)
})

/** Lets a hosted counter gain an unsaved change, and returns its value. */
async function addBySignal(peer, value) {
  peer.send({ type: 'update', id: 100, signals: [add(value)] })
  return (await peer.receive()).signals[0].value
}

test('a handler saves the memory that it changes, also in a room', async t => {
  const { peer } = await connectApp(t, counter([]))
  assert.equal(peer.hello.types.s.memory, 'live')
  await host(peer)
  await addBySignal(peer, 10)
  assert.equal((await run(peer, 'peek', 'v1', 'v2')).put, undefined)
  assert.deepEqual((await run(peer, 'add', 'v1', 'v2')).put, { n: 16 })
})

test('overwriting an item keeps the estimate of a memory flat', async t => {
  const calls = { move: (tx, value) => void tx.shapes.set('one', (tx.memory.shape = value)) }
  const type = counter([], { collections: { shapes: map() }, calls })
  const { peer, lines } = await connectApp(t, type, { memoryBytes: 1 << 20 })
  await host(peer)
  for (let i = 1; i <= 100; i++)
    await run(peer, 'move', `v${i}`, `v${i + 1}`, { input: 'x'.repeat(20_000), item_bytes: 20_100 })
  assert.equal(await host(peer, 101, 's:2'), undefined)
  assert.ok(!lines.some(line => line.includes('warning')))
})

test('the estimate of a memory counts what a handler reads into it', async t => {
  const calls = { take: async tx => void (tx.memory.word = await tx.words.get(1)) }
  const { peer, lines } = await connectApp(t, counter([], { collections: { words: list() }, calls }), {
    memoryBytes: 1 << 20,
  })
  const { id } = await run(peer, 'take', 'v1', 'v2', { item_bytes: 150_100 })
  peer.send({ type: 'page', id, items: [{ number: 1, value: 'a'.repeat(150_000) }] })
  await peer.receive()
  assert.match(lines.at(-1), /warning: the memory of "s:1" has more than half/)
})

test('a room keeps its memory when the node renames the state', async t => {
  const builds = [],
    { peer } = await connectApp(t, counter(builds))
  await host(peer)
  await addBySignal(peer, 10)
  assert.equal((await run(peer, 'add', 'renamed', 'v2', { request: 'first' })).reply, 16)
  assert.equal((await run(peer, 'peek', 'renamed again', 'v3', { request: 'second' })).reply, 16)
  assert.equal(
    (await run(peer, 'add', 'renamed again', 'v4', { request: 'first' })).reply,
    6,
    'a change that runs again was not committed',
  )
})

test('a room does not begin on a memory that another app has overtaken', async t => {
  const { peer } = await connectApp(t, counter([]))
  await run(peer, 'peek', 'v1', 'v2')
  peer.send(
    { type: 'room', id: 100, session: 's:1', epoch: '1' },
    { type: 'update', id: 100, members: [ada], version: 'v1', signals: [add(1)] },
  )
  assert.equal((await peer.receive()).kind, 'load')
  await run(peer, 'memory', 'elsewhere', 'v3', { kind: 'load', state: { n: 50 } })
  assert.equal(await addBySignal(peer, 0), 51)
})

test('each loss of unsaved changes is logged and reported, with its reason', async t => {
  const { peer, lines } = await connectApp(t, counter([]))
  assert.equal((await run(peer, 'fail', 'v1', 'v2')).losses, undefined, 'nothing was unsaved')
  await host(peer)
  await addBySignal(peer, 1)
  assert.deepEqual((await run(peer, 'fail', 'v1', 'v3')).losses, [{ session: 's:1', reason: 'handler_failed' }])
  assert.match(lines.at(-1), /the memory of "s:1" has lost .*handler_failed/)
  await run(peer, 'peek', 'v1', 'v4')
  await addBySignal(peer, 1)
  await run(peer, 'add', 'v1', 'dropped')
  assert.deepEqual((await run(peer, 'peek', 'v1', 'v4')).losses, [{ session: 's:1', reason: 'not_committed' }])
  await addBySignal(peer, 1)
  peer.send({ type: 'cancel', id: 100 }, { type: 'free', session: 's:1', epoch: '1', reason: 'released' })
  assert.deepEqual((await run(peer, 'peek', 'v1', 'v5', { epoch: '2' })).losses, [
    { session: 's:1', reason: 'owner_lost' },
  ])
})

test('each memory is freed once, when nothing uses it any more', async t => {
  const freed = [],
    { peer, app, lines } = await connectApp(
      t,
      counter([], {
        memory: view => ({
          n: view.state.n,
          [Symbol.dispose]() {
            freed.push(this.n)
          },
        }),
      }),
    )
  await host(peer)
  await addBySignal(peer, 1)
  peer.send({ type: 'free', session: 's:1', epoch: '1', reason: 'ended' })
  await run(peer, 'peek', 'v1', 'v2', { session: 's:2' })
  assert.deepEqual(freed, [], 'the room still runs')
  peer.send({ type: 'cancel', id: 100 })
  await run(peer, 'peek', 'other', 'v2', { session: 's:2', state: { n: 9 } })
  assert.deepEqual(freed, [6, 5])
  assert.ok(!lines.some(line => line.includes('has lost')), 'a closed session loses nothing')
  await app.close()
  assert.deepEqual(freed, [6, 5, 9])
})

/** A list, and a memory that is built from its first page. */
const board = () =>
  defineSession({
    ttlSeconds: 3600,
    collections: { words: list() },
    memory: async view => (await view.words.read()).items.map(item => item.value),
    calls: {
      erase(tx) {
        tx.words.clear()
      },
      draw(tx) {
        tx.words.append('b')
        return tx.memory.push('b')
      },
      async count(tx) {
        tx.words.append('b')
        await tx.words.size()
        return tx.peekMemory().length
      },
    },
  })

test('the memory is built only for a handler that uses it', async t => {
  const { peer } = await connectApp(t, board())
  assert.deepEqual(await run(peer, 'erase', 'v1', 'v2'), {
    type: 'result',
    id: 1,
    edits: [{ op: 'clear', list: 'words' }],
    advance: true,
  })
  const read = await run(peer, 'draw', 'v2', 'v3')
  assert.deepEqual([read.load, read.edits], [true, undefined])
  peer.send({ type: 'page', id: read.id, items: [{ number: 1, value: 'a' }] })
  const { reply, edits } = await peer.receive()
  assert.deepEqual([reply, edits.length], [2, 1])
})

test('the memory is built before the node gets an edit', async t => {
  const { peer } = await connectApp(t, board())
  const { id, load, edits } = await run(peer, 'count', 'v1', 'v2')
  assert.deepEqual([load, edits], [true, undefined])
  peer.send({ type: 'page', id })
  assert.equal((await peer.receive()).edits.length, 1)
  peer.send({ type: 'page', id, count: 1 })
  assert.equal((await peer.receive()).reply, 0)
})

test('memoryBytes bounds the build of a memory, after a warning', async t => {
  const { peer, lines } = await connectApp(t, board(), { memoryBytes: 1 << 20 })
  async function drawAfter(version, length) {
    const { id } = await run(peer, 'draw', version, 'next')
    peer.send({ type: 'page', id, items: [{ number: 1, value: 'a'.repeat(length) }] })
    return peer.receive()
  }
  assert.equal((await drawAfter('v1', 150_000)).reply, 2)
  assert.match(lines.at(-1), /warning: the memory of "s:1" has more than half/)
  assert.match(
    (await drawAfter('v2', 300_000)).error.message,
    /cannot be built within the 1048576 bytes of memoryBytes/,
  )
  assert.equal((await run(peer, 'erase', 'v2', 'v3')).error, undefined)
})
