import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AppError, defineSession, list, relay, shape } from 'baton-sdk'
import { z } from 'zod'
import { connectApp, gate } from './peer.js'

const ada = { id: 'ada', identity: 'ada', tab: '~1' }

/** A counter in memory, which notes each build. */
function counter(builds, more) {
  return defineSession({
    state: { n: 0 },
    signals: { add: z.number(), sum: shape(), cursor: relay() },
    memory(view) {
      builds.push(view.state.n)
      return { n: view.state.n }
    },
    saveMemory(tx) { tx.state.n = tx.memory.n },
    onSignal: { add(live, n, from) { live.to(from).sendSignal('sum', live.memory.n += n) } },
    calls: {
      add: tx => ++tx.memory.n,
      peek: tx => tx.peekMemory().n,
      refuse(tx) { throw new AppError('no', String(tx.peekMemory().n)) },
      fail(tx) { throw new AppError('no', String(++tx.memory.n)) },
    },
    queries: { read: view => view.memory },
    ...more,
  })
}

const run = (peer, name, version, next, fields) => peer.exchange(name, { epoch: '1', state: { n: 5 }, version, next, ...fields })

test('memory lasts while the changes to it are committed', async t => {
  const builds = [], { peer } = await connectApp(t, counter(builds))
  assert.deepEqual(peer.hello.types.s.signals, { cursor: { relay: true }, add: {} })
  assert.deepEqual(await run(peer, 'add', 'v1', 'v2'), { type: 'result', id: 1, reply: 6, advance: true })
  assert.equal((await peer.exchange('add', { epoch: '1', version: 'v2', next: 'v3' })).reply, 7)
  assert.deepEqual(await run(peer, 'peek', 'v3', 'v4'), { type: 'result', id: 3, reply: 7 })
  assert.equal((await run(peer, 'refuse', 'v3', 'v5')).error.message, '7')
  assert.equal((await run(peer, 'peek', 'v3', 'v6')).reply, 7)
  assert.match((await run(peer, 'read', 'v3', undefined, { kind: 'query' })).error.message, /a query has no memory/)
  assert.equal((await run(peer, 'peek', 'v1', 'v7', { epoch: '0' })).reply, 5, 'a former owner has its own memory')
  assert.equal((await run(peer, 'peek', 'v3', 'v8')).reply, 7)
})

test('memory is built again after a change that was not committed', async t => {
  const builds = [], { peer } = await connectApp(t, counter(builds))
  await run(peer, 'add', 'v1', 'dropped')
  assert.equal((await run(peer, 'peek', 'v1', 'v2')).reply, 5)
  await run(peer, 'fail', 'v1', 'v3')
  assert.equal((await run(peer, 'peek', 'v1', 'v4')).reply, 5)
  assert.equal((await run(peer, 'peek', 'elsewhere', 'v5', { state: { n: 9 } })).reply, 9)
  assert.deepEqual(builds, [5, 5, 5, 9])
})

test('a cancelled run cannot change the memory of later runs', async t => {
  const slow = gate(), ended = gate()
  const { peer } = await connectApp(t, counter([], { calls: {
    async slow(tx) {
      const { memory } = tx
      await slow
      memory.n = -1
      assert.throws(() => tx.memory)
      ended.open()
    },
    peek: tx => tx.peekMemory().n,
  } }))
  await run(peer, 'peek', 'v1', 'v2')
  const message = peer.run('slow', { epoch: '1', next: 'v3' })
  peer.send(message, { type: 'cancel', id: message.id })
  assert.equal((await run(peer, 'peek', 'v1', 'v4')).reply, 5)
  slow.open()
  await ended
  assert.equal((await run(peer, 'peek', 'v1', 'v5')).reply, 5)
})

test('memory is built from collections', async t => {
  const { peer } = await connectApp(t, defineSession({
    collections: { words: list() },
    memory: async view => (await view.words.get(1)).toUpperCase(),
    calls: { peek: tx => tx.peekMemory() },
  }))
  const { id, select } = await run(peer, 'peek', 'v1', 'v2')
  assert.deepEqual(select, { list: 'words', number: 1 })
  peer.send({ type: 'page', id, items: [{ number: 1, value: 'a' }] })
  assert.equal((await peer.receive()).reply, 'A')
})

/** Gives the app a room, and serves its first load. */
async function host(peer, id = 100, session = 's:1') {
  peer.send({ type: 'room', id, session, epoch: '1' }, { type: 'update', id, members: [ada], version: 'v1' })
  const first = await peer.receive()
  if (first.type === 'busy') return first
  assert.deepEqual([first.type, first.kind], ['call', 'load'])
  await run(peer, 'memory', 'v1', 'v2', { kind: 'load', session })
  peer.send({ type: 'reply', id }, { type: 'update', id, version: 'v1' })
}

const add = value => ({ name: 'add', value, from: ada })

test('a room handles signals, and saves its memory when it stops', async t => {
  const { peer, lines } = await connectApp(t, counter([]))
  await host(peer)
  peer.send({ type: 'update', id: 100, signals: [add('text'), add(2)], mark: 9 })
  assert.deepEqual(await peer.receiveBatch(), [{ type: 'signals', id: 100, signals: [{ name: 'sum', value: 7, to: 'ada' }] }, { type: 'mark', id: 100, mark: 9 }])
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
  let ticks = 0, reply
  const { peer } = await connectApp(t, counter([], { tick: { hz: 100, run(live) { if (++ticks === 3) reply = live.call('add', live.members.length) } } }))
  await host(peer)
  assert.deepEqual(await peer.receive(), { type: 'call', id: 100, kind: 'call', name: 'add', value: 1 })
  peer.send({ type: 'cancel', id: 100 })
  await assert.rejects(reply, { code: 'client_gone' })
})

test('the memory of all sessions is bounded', async t => {
  const builds = [], { peer } = await connectApp(t, counter(builds), { memoryBytes: 300 << 10 })
  for (const session of ['s:1', 's:2', 's:3', 's:4', 's:5', 's:6', 's:6', 's:1']) await run(peer, 'peek', 'v1', 'v2', { session })
  assert.equal(builds.length, 7, 'only the least recently used was dropped')
  for (const id of [101, 102, 103]) assert.equal(await host(peer, id, `s:${id}`), undefined)
  assert.deepEqual(await host(peer, 104, 's:104'), { type: 'busy', id: 104 })
  peer.send({ type: 'cancel', id: 101 })
  assert.equal(await host(peer, 105, 's:105'), undefined)
})
