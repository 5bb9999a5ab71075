#!/bin/bash
# AI SDK (ai 7.1.5): a step has two tools that return in the opposite order of their calls, and a third
# that toolApproval denies. The model gets the results in the next step, and again in the next turn, from
# convertToModelMessages. Does it get the same?
#
# Prompt caches, and models that bind their reasoning to the history, need that. The guess before the
# first run was that both the order and the denial differ. The order is the same. The denial is
# "execution-denied" in the next step, and an "error-text" with other words in all later turns.
# No workaround is known, other than storing the model's messages beside the UI messages.
#
# Needs Node.js and npm. Fails if the two prompts have the same denial, or differ in anything else.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund ai@7.1.5 zod@4.6.7
node --input-type=module <<'J'
import { setTimeout as sleep } from 'node:timers/promises'
import { convertToModelMessages, isStepCount, readUIMessageStream, streamText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { z } from 'zod'
const call = (toolCallId, toolName, ms) => ({ type: 'tool-call', toolCallId, toolName, input: JSON.stringify({ ms }) })
const finish = unified => ({ type: 'finish', finishReason: { unified }, usage: { inputTokens: {}, outputTokens: {} } })
const prompts = []
const model = new MockLanguageModelV4({ doStream: async ({ prompt }) => ({ stream: ReadableStream.from(prompts.push(prompt) === 1 ? [call('a', 'wait', 50), call('b', 'wait', 1), call('c', 'drop', 1), finish('tool-calls')] : [finish('stop')]) }) })
const wait = tool({ inputSchema: z.object({ ms: z.number() }), execute: ({ ms }) => sleep(ms, 'ok') })
const options = { model, tools: { wait, drop: wait }, toolApproval: { drop: 'denied' }, stopWhen: isStepCount(3) }
const question = { id: 'q', role: 'user', parts: [{ type: 'text', text: 'go' }] }
let message
for await (message of readUIMessageStream({ stream: streamText({ ...options, messages: await convertToModelMessages([question]) }).toUIMessageStream() })) continue
await streamText({ ...options, messages: await convertToModelMessages([question, message, question]) }).consumeStream()
const results = prompts.slice(1).map(prompt => prompt.find(({ role }) => role === 'tool').content.map(part => `${part.toolCallId} ${part.output.type}`).join())
console.log('next step:', results[0], '- next turn:', results[1])
process.exit(results[0] === 'a text,b text,c execution-denied' && results[1] === 'a text,b text,c error-text' ? 0 : 1)
J
