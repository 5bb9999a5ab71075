// What the app has in both releases: a counter, a document, and a model that refunds the order in the last message.
import { tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { defineSession } from 'baton-sdk'
import { defineYDoc } from 'baton-sdk/yjs'
import { z } from 'zod'

const ttl = { ttlSeconds: 'never' }
const typeHasTTL = 'ttlSeconds' in defineSession(ttl) // in 0.3, authorizeOpen returns it
const logins = { ...ttl, authorizeOpen: () => typeHasTTL || ttl, authorize: () => 'call' }

export const counter = defineSession({
  ...logins,
  state: { count: 0 },
  calls: {
    add(tx) {
      tx.push('count', ++tx.state.count)
      return tx.state.count
    },
  },
  queries: { count: view => view.state.count },
})

export const doc = defineYDoc(logins)

function finish(reason) {
  return { type: 'finish', usage: { inputTokens: { total: 1 }, outputTokens: { total: 1 } }, finishReason: { unified: reason } }
}

function respond(prompt) {
  const order = prompt.findLast(message => message.role === 'user').content[0].text
  if (prompt.at(-1).role === 'user') {
    return [{ type: 'tool-call', toolCallId: `call-${order}`, toolName: 'refund', input: JSON.stringify({ order }) }, finish('tool-calls')]
  }
  return [{ type: 'text-start', id: 't' }, { type: 'text-delta', id: 't', delta: `done ${order}` }, { type: 'text-end', id: 't' }, finish('stop')]
}

export const settings = {
  model: new MockLanguageModelV4({ doStream: async ({ prompt }) => ({ stream: ReadableStream.from(respond(prompt)) }) }),
  tools: { refund: tool({ inputSchema: z.object({ order: z.string() }), execute: ({ order }) => `refunded ${order}` }) },
  toolApproval: { refund: 'user-approval' },
}
