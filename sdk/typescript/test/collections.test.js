import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defineSession, list } from 'baton-sdk'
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
