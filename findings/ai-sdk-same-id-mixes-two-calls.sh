#!/bin/bash
# AI SDK (ai 7.1.5): a provider gives two parallel tool calls of one step the same id, as some
# OpenAI-compatible servers do. The first call is slower. What does the stored UI message say?
#
# A user would expect two parts, or an error. The guess before the first run, after reading the source,
# was what was then seen: both tools run, and the message has one part, with the input of the second
# call and the result of the first. Parts are found by id within their step.
# Workaround: a middleware that makes the ids unique.
#
# Needs Node.js and npm. Fails if the message no longer mixes the two calls.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund ai@7.1.5 zod@4.6.7
node --input-type=module <<'J'
import { setTimeout as sleep } from 'node:timers/promises'
import { readUIMessageStream, streamText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { z } from 'zod'

const call = cents => ({ type: 'tool-call', toolCallId: 'call_0', toolName: 'refund', input: JSON.stringify({ cents }) })
const finish = { type: 'finish', finishReason: { unified: 'tool-calls' }, usage: { inputTokens: {}, outputTokens: {} } }
const model = new MockLanguageModelV4({ doStream: async () => ({ stream: ReadableStream.from([call(500), call(7), finish]) }) })
const paid = []
const refund = tool({
  inputSchema: z.object({ cents: z.number() }),
  execute: ({ cents }) => sleep(cents).then(() => (paid.push(cents), `refunded ${cents}`)),
})
let message
for await (message of readUIMessageStream({ stream: streamText({ model, prompt: 'refund both', tools: { refund } }).toUIMessageStream() })) continue
const parts = message.parts.filter(part => part.toolCallId).map(({ input, output }) => `${input.cents}: ${output}`)
console.log('paid:', paid, '- the message has:', parts)
process.exit(String(paid) === '7,500' && String(parts) === '7: refunded 500' ? 0 : 1)
J
