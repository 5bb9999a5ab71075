// Tests the chat in memory, and without a model.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getToolName, isToolUIPart } from 'ai'
import { exportChat } from 'baton-sdk/ai'
import { testCluster } from 'baton-sdk/testing'
import { chat } from './chat.ts'

test('a restart waits for an approval, and its chat is in the list', async () => {
  const cluster = testCluster({ chat })
  const session = cluster.open('chat:ada:1', { identity: 'ada' })
  await session.call('submit', { message: { id: '1', role: 'user', parts: [{ type: 'text', text: 'Restart it' }] } })
  await cluster.runTasks()
  const [, answer] = await exportChat(session)
  assert.deepEqual(
    answer!.parts.filter(isToolUIPart).map(part => [getToolName(part), part.state]),
    [['restart', 'approval-requested']],
  )
  const [listed] = await cluster.list('chat', { tag: 'user:ada' })
  assert.deepEqual([listed!.id, listed!.summary], ['chat:ada:1', { title: 'Restart it' }])
})
