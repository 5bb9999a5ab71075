import { test } from 'node:test'
import assert from 'node:assert/strict'
import { Data } from '../baton.js'
import { call, decodePush, query } from '../typed.js'

const data = text => Data.from(new TextEncoder().encode(text))

test('requests and responses are JSON', async () => {
  const session = { call: async (_, payload) => data(`[${payload}]`), query: async (_, payload) => data(payload) }
  assert.deepEqual(await call(session, 'm', false), [false])
  assert.deepEqual(await query(session, 'm'), {})
})

test('only pushes of JSON topics are decoded', () => {
  assert.deepEqual(decodePush(data('a.b\n{\n"x":"ä"}')), { topic: 'a.b', value: { x: 'ä' } })
  for (const other of ['', 'plain', 'a\nnot JSON', 'two words\n1']) assert.deepEqual(decodePush(data(other)), {})
})
