import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testSession } from 'baton-sdk/testing'
import OpenAI from 'openai'
import { defineChat, type Model } from './agent.ts'
import { openAIModel, scriptedModel } from './model.ts'

function startChat(model = scriptedModel(0)) {
  const sent: string[] = []
  return { sent, chat: testSession(defineChat(model, async email => { sent.push(email) })) }
}

for (const approved of [true, false]) {
  test(`an email is ${approved ? 'sent after approval' : 'declined'}`, async () => {
    const { chat, sent } = startChat()
    await chat.call('ask', 'Send an email')
    await chat.runTasks()
    assert.deepEqual([chat.state.status, sent.length], ['approval', 0])
    await assert.rejects(chat.call('ask', 'Hello?'), { appCode: 'not_now' })
    await chat.call('decide', approved)
    await chat.runTasks()
    assert.deepEqual([chat.state.status, sent.length], ['idle', approved ? 1 : 0])
    assert.equal(chat.items('messages').at(-1)?.value.content, approved ? 'The email was sent.' : 'The user declined.')
  })
}

test('an answer continues from its checkpoint', async () => {
  const flaky: Model = async function* (messages, draft, signal) {
    let tokens = 0
    for await (const part of scriptedModel(0)(messages, draft, signal)) {
      if (++tokens > 70) throw new Error('connection lost')
      yield part
    }
  }
  const { chat } = startChat(flaky)
  await chat.call('ask', 'Count')
  await chat.runTasks()
  const tokens: string[] = []
  for (const { value } of chat.pushes.filter(push => push.topic === 'answer')) {
    tokens.length = value.index
    if (!value.discard) tokens.push(value.value)
  }
  assert.match(tokens.join(''), /^No model .* 199 200$/)
  assert.equal(chat.items('messages')[1].value.content, tokens.join(''))
})

test('an answer is stopped', async () => {
  const { chat } = startChat()
  await chat.call('ask', 'Count')
  const running = chat.runTasks()
  await chat.call('stop')
  await running
  assert.deepEqual((await chat.query('look')).messages.map(message => message.content), ['Count', '(Stopped.)'])
})

function respondWith(response: () => Response): Model {
  return openAIModel(new OpenAI({ apiKey: 'key', maxRetries: 0, fetch: async () => response() }), 'model')
}

test("a service's tool call is put together", async () => {
  const choices = [
    { delta: { content: 'Sure.' } },
    { delta: { tool_calls: [{ index: 0, id: 'c1', function: { name: 'send_email', arguments: '{"to":' } }] } },
    { delta: { tool_calls: [{ index: 0, function: { arguments: '"ada"}' } }] }, finish_reason: 'tool_calls' },
  ]
  const { chat } = startChat(respondWith(() => new Response(choices.map(choice => `data: ${JSON.stringify({ choices: [choice] })}\n\n`).join(''))))
  await chat.call('ask', 'Write to Ada')
  await chat.runTasks()
  assert.deepEqual(chat.items('messages')[1].value, {
    role: 'assistant', content: 'Sure.', tool_calls: [{ id: 'c1', type: 'function', function: { name: 'send_email', arguments: '{"to":"ada"}' } }],
  })
})

test('a refused request is not retried', async () => {
  let requests = 0
  const { chat } = startChat(respondWith(() => new Response(`refusal ${++requests}`, { status: 401 })))
  await chat.call('ask', 'Hello')
  await chat.runTasks()
  assert.match(chat.items('messages')[1].value.content, /The model failed: .*refusal 1/)
})
