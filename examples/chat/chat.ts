import { createOpenAICompatible } from '@ai-sdk/openai-compatible'
import { isStepCount, streamText, tool } from 'ai'
import { defineChat, idempotencyKeyOf } from 'baton-sdk/ai'
import { z } from 'zod'
import { standIn } from './stand-in.ts'

const { OPENAI_API_KEY: apiKey, OPENAI_BASE_URL: baseURL, OPENAI_MODEL: modelName = 'gpt-4o-mini' } = process.env
const model = createOpenAICompatible({
  name: 'model',
  apiKey,
  baseURL: baseURL || 'https://api.openai.com/v1',
  fetch: apiKey || baseURL ? undefined : async (_, request) => standIn(JSON.parse(request!.body as string)),
})(modelName)

const tools = {
  readLog: tool({
    description: 'Returns the last lines of the log of the web server',
    inputSchema: z.object({ lines: z.number().int().min(1).max(5000) }),
    execute({ lines }, options) {
      console.log(`readLog runs for ${idempotencyKeyOf(options, 'read', lines)}`)
      return Array.from(
        { length: lines },
        () => `GET /orders/${crypto.randomUUID()}/items/${crypto.randomUUID()} 503 3ms`,
      )
    },
  }),
  restart: tool({
    description: 'Restarts the web server',
    inputSchema: z.object({}),
    async execute(_, options) {
      // A tool that a crash interrupts runs again with the same key. Give that key to the other system.
      console.log(`restart runs for ${idempotencyKeyOf(options, 'restart')}`)
      await new Promise(resolve => setTimeout(resolve, 2000))
      return 'restarted'
    },
  }),
}

export const chat = defineChat(
  turn =>
    streamText({
      ...turn,
      model,
      instructions: 'You help to operate a web server.',
      tools,
      toolApproval: { restart: 'user-approval' },
    }),
  {
    stopWhen: isStepCount(10),
    history: 20,
    onRequest(tx) {
      const { title } = tx.state // empty in a chat without messages
      tx.setListing({ tags: title ? [`user:${tx.identity}`] : [], order: Date.now(), summary: { title } })
    },
  },
)
