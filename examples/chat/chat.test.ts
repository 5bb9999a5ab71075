// Tests the chat without a cluster, and without a model.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testSession } from 'baton-sdk/testing'
import { chat } from './chat.ts'

test('a restart waits for an approval', async () => {
  const session = testSession(chat)
  const number = await session.call('send', { message: { id: '1', role: 'user', parts: [{ type: 'text', text: 'Restart it' }] } })
  await session.runTasks()
  const { items, running } = await session.query('content', { number, from: 0 })
  assert.deepEqual(items.map(chunk => chunk.type).filter(type => type.startsWith('tool-')).slice(-2), ['tool-input-available', 'tool-approval-request'])
  assert.equal(running, false)
})
