#!/bin/bash
# AI SDK (ai 7.1.5): a user approves a tool, and the response to that ends with an error. The user asks
# something else, and gets an answer. Then the page calls sendMessage() without a message, to continue.
# Which answer goes on?
#
# A differential test met this, and the source explained it. So the guess before the first run of this
# script was right: the request names the old answer, and the new text is added to it. Without the error,
# the last answer goes on. The chat keeps the failed approval pending through later messages.
#
# Needs Node.js and npm. Fails if the last answer goes on.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund ai@7.1.5 @ai-sdk/react@4.0.192 zod@4.6.7
node --input-type=module <<'J'
import { Chat } from '@ai-sdk/react'
const text = delta => [{ type: 'text-start', id: 't' }, { type: 'text-delta', id: 't', delta }, { type: 'text-end', id: 't' }]
async function play(afterApproval) {
  const responses = [
    [{ type: 'start', messageId: 'old' }, { type: 'tool-input-available', toolCallId: 'c', toolName: 'pay', input: {} }, { type: 'tool-approval-request', toolCallId: 'c', approvalId: 'a' }],
    [{ type: 'tool-output-available', toolCallId: 'c', output: 'paid' }, ...afterApproval],
    [{ type: 'start', messageId: 'new' }, ...text('second')],
    text('more'),
  ]
  let named
  const sendMessages = async ({ messageId }) => {
    named = messageId
    return ReadableStream.from(responses.shift())
  }
  const chat = new Chat({ transport: { sendMessages } })
  await chat.sendMessage({ text: 'pay' })
  await chat.addToolApprovalResponse({ id: 'a', approved: true })
  await chat.sendMessage()
  await chat.sendMessage({ text: 'something else' })
  await chat.sendMessage()
  const answers = chat.messages.filter(({ role }) => role === 'assistant').map(({ id, parts }) => `${id}: ${parts.map(part => part.text ?? part.output).join(' ')}`)
  return `the request names ${named}; ${answers.join('; ')}`
}
const [afterSuccess, afterError] = [await play([]), await play([{ type: 'error', errorText: 'overloaded' }])]
console.log(`without the error: ${afterSuccess}\nwith the error: ${afterError}`)
process.exit(afterSuccess === 'the request names new; old: paid; new: second more' && afterError === 'the request names old; old: paid more; new: second' ? 0 : 1)
J
