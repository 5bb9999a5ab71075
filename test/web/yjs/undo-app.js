// The app of undo.mjs: a document, and a chat whose model always gives the same answer.
import { streamText } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { serve } from 'baton-sdk'
import { defineChat } from 'baton-sdk/ai'
import { defineYDoc } from 'baton-sdk/yjs'

const answer = [
  { type: 'text-start', id: 't' },
  { type: 'text-delta', id: 't', delta: 'noted' },
  { type: 'text-end', id: 't' },
  { type: 'finish', finishReason: { unified: 'stop' }, usage: { inputTokens: {}, outputTokens: {} } },
]
const model = new MockLanguageModelV4({ doStream: async () => ({ stream: ReadableStream.from(answer) }) })

await serve({
  doc: defineYDoc({ authorizeOpen: () => true, authorize: () => 'call' }),
  chat: defineChat(turn => streamText({ ...turn, model })),
})
console.error('app', process.pid)
