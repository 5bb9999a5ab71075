// Type tests of the chat: this file is compiled, and never runs.
import { type LanguageModel, streamText, tool, ToolLoopAgent } from 'ai'
import { defineChat } from 'baton-sdk/ai'
import { backEnd } from 'baton-sdk/backend'
import { z } from 'zod'

declare const model: LanguageModel
const tools = { pay: tool({ inputSchema: z.object({ cents: z.number() }), execute: () => 'paid' }) }

// The options of `turn` leave the types of the tools alone.
const chat = defineChat(
  // @ts-expect-error there is no such tool
  turn => streamText({ ...turn, model, tools, activeTools: ['refund'] }),
  {
    state: { tokens: 0 },
    alarms: { remind: (tx, text: string) => tx.send(tx.session).startAnswer({ text }) },
    onAnswerEnd(tx, { usage }) {
      tx.state.tokens += usage.totalTokens
    },
  },
)
defineChat(turn => new ToolLoopAgent({ model, tools }).stream(turn))

await backEnd().session<typeof chat>('chat:ada:1').call('startAnswer', { text: 'Hello' })
// @ts-expect-error the text is a string
await backEnd().session<typeof chat>('chat:ada:1').call('startAnswer', { text: 7 })
