import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testSession } from 'baton-sdk/testing'
import { defineYDoc, importYDoc } from 'baton-sdk/yjs'
import * as Y from 'yjs'

const calls = { length: tx => tx.peekMemory().doc.getText().length }

function updateOf(length) {
  const doc = new Y.Doc()
  doc.getText().insert(0, 'x'.repeat(length))
  return Y.encodeStateAsUpdate(doc)
}

/** Returns a handle whose calls fail after the given number. The last of them loses only its reply. */
function cutOff(session, calls) {
  return {
    async call(name, input) {
      const reply = await session.call(name, input)
      if (--calls === 0) throw new Error('cut off')
      return reply
    },
  }
}

test('a back end imports a document of the largest size', async () => {
  const session = testSession(defineYDoc({ calls }))
  const length = (10 << 20) - 100
  await importYDoc(session, updateOf(length))
  assert.equal(await session.call('length'), length)
})

test('an import that is cut off leaves nothing, and a repeat takes effect once', async () => {
  const session = testSession(defineYDoc({ calls }))
  const update = updateOf(600_000) // three pieces
  await assert.rejects(importYDoc(cutOff(session, 2), update), /cut off/)
  assert.equal(await session.call('length'), 0)
  await assert.rejects(importYDoc(cutOff(session, 3), update), /cut off/)
  await importYDoc(session, update)
  await session.crash()
  assert.equal(await session.call('length'), 600_000)
  await session.advance(180_000)
  assert.equal((await session.items('yPieces')).length, 3, 'the other pieces are deleted')
})

test('an import obeys the rules of its type', async () => {
  const session = testSession(defineYDoc({ calls, maxBytes: 1000, minSchemaVersion: 2 }))
  await assert.rejects(importYDoc(session, updateOf(1)), { appCode: 'schema_outdated' })
  await assert.rejects(importYDoc(session, updateOf(600_000), { schemaVersion: 2 }), { appCode: 'document_full' })
  await assert.rejects(importYDoc(session, new Y.Doc()), /encodeStateAsUpdate/)
  await importYDoc(session, updateOf(5), { schemaVersion: 2 })
  assert.equal(await session.call('length'), 5)
})

test('an import refuses what is not exactly one update of the format V1', async () => {
  const session = testSession(defineYDoc({ calls }))
  const withMap = new Y.Doc()
  withMap.getMap().set('key', 1)
  const v2 = Y.convertUpdateFormatV1ToV2(updateOf(5))
  for (const bytes of [
    v2,
    Y.convertUpdateFormatV1ToV2(updateOf(600_000)),
    Y.encodeStateAsUpdateV2(withMap),
    Buffer.concat([updateOf(1), updateOf(2)]),
    updateOf(5).subarray(0, -1),
    new Uint8Array(),
  ]) {
    await assert.rejects(importYDoc(session, bytes), {
      appCode: 'invalid_update',
      message: /convertUpdateFormatV2ToV1/,
    })
  }
  await importYDoc(session, Y.convertUpdateFormatV2ToV1(v2))
  assert.equal(await session.call('length'), 5)
})
