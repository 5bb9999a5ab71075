import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defineSession, list, map } from 'baton-sdk'
import { testSession } from 'baton-sdk/testing'
import { checkLibrary, library } from './library.js'
import { connectApp } from './peer.js'

test('collections in the test kit', async () => {
  const session = testSession(library)
  await checkLibrary(session, () => session.runTasks())
  assert.deepEqual((await session.items('files')).at(-1), { key: 'b', value: Uint8Array.of(1) })
})

test('a collection cannot hide a member of tx', () => {
  assert.throws(() => defineSession({ ttlSeconds: 3600, collections: { state: list() } }), /rename the collection/)
  assert.throws(() => defineSession({ ttlSeconds: 3600, collections: { notes: [] } }), /not a result of list/)
})

test('a cancelled run stops reading, and the app continues', async t => {
  const { peer } = await connectApp(t, library)
  const { type, id } = await peer.exchange('edit', { state: {} })
  assert.equal(type, 'read')
  peer.send({ type: 'cancel', id })
  assert.deepEqual((await peer.exchange('add', { input: ['a'], lists: { notes: 7 } })).reply, [8])
})

const keys = Array.from({ length: 300 }, (_, i) => `key-${i}`)
const desk = defineSession({
  ttlSeconds: 3600,
  collections: { tickets: map() },
  calls: {
    fill: (tx, length) => void keys.forEach(key => tx.tickets.set(key, key.padEnd(length))),
    getAll: async tx => (await Promise.all(keys.map(key => tx.tickets.get(key)))).map(text => text?.trim()),
    around(tx) {
      const before = [tx.tickets.get('other'), tx.tickets.get('k')]
      tx.tickets.set('k', 'new')
      return Promise.all([...before, tx.tickets.get('other'), tx.tickets.get('k')]).then(all => all.map(String))
    },
  },
})

test('reads that wait together get their own items, and see only the edits before them', async () => {
  const session = testSession(desk)
  for (const length of [10, 5000]) {
    await session.call('fill', length)
    assert.deepEqual(await session.call('getAll'), keys)
  }
  assert.deepEqual(await session.call('around'), ['undefined', 'undefined', 'undefined', 'new'])
})

for (const [node, servesFurther, messages] of [
  ['0.8', true, 2],
  ['0.7', false, keys.length],
]) {
  test(`parallel reads take ${messages} messages to a node of ${node}`, async t => {
    const { peer } = await connectApp(t, desk)
    const pageOf = ({ select }) => ({ items: [{ value: select.key }] })
    let message = await peer.exchange('getAll', { state: {} })
    const sent = []
    for (; message.type === 'read'; message = await peer.receive()) {
      sent.push(message)
      const also = servesFurther ? message.also?.map(pageOf) : undefined
      peer.send({ type: 'page', id: message.id, ...pageOf(message), also })
    }
    assert.deepEqual([message.reply, sent.length], [keys, messages])
    assert.equal(sent.filter(read => read.also).length, servesFurther ? 2 : 1)
  })
}
