// The app of chat-files.mjs: the example's chat with a model that draws. That test gives the model its words, over HTTP.
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { isStepCount, jsonSchema, streamText } from '../../examples/chat/node_modules/ai/dist/index.js'
import { MockLanguageModelV4 } from '../../examples/chat/node_modules/ai/dist/test/index.js'
import { defineChat } from '../../examples/chat/node_modules/baton-sdk/dist/ai.js'
import { serve } from '../../examples/chat/node_modules/baton-sdk/dist/index.js'

async function* parse(body) {
  for await (const line of createInterface(Readable.fromWeb(body))) yield JSON.parse(line)
}

const model = new MockLanguageModelV4({
  async doStream({ prompt, abortSignal }) {
    const { body } = await fetch(process.env.MODEL_URL, {
      method: 'POST',
      body: JSON.stringify(prompt),
      signal: abortSignal,
    })
    return { stream: ReadableStream.from(parse(body)) }
  },
})
const tools = { look: { inputSchema: jsonSchema({}), execute: () => 'seen' } }

await serve({ chat: defineChat(turn => streamText({ ...turn, model, tools }), { stopWhen: isStepCount(5) }) })
