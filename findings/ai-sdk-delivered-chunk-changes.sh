#!/bin/bash
# AI SDK (ai 7.1.5): an app writes a data part with an id as "loading", and later as "done". It has an
# onEnd in createUIMessageStream, to store the message. Its consumer keeps the chunks and encodes them
# later, as one does that writes them to a store in batches. Which chunks does it have?
#
# A user would expect "loading" and "done". The guess before the first run, after reading the source, was
# what was then seen: "done" twice. With onEnd, the first chunk itself becomes the message's part, and
# the update changes it, although the stream has delivered it. Without onEnd the chunks stay as they were.
# Workaround: encode or copy each chunk when it arrives.
#
# Needs Node.js and npm. Fails if the first chunk stays, or if it also changes without onEnd.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund ai@7.1.5 zod@4.6.7
node --input-type=module <<'J'
import { setTimeout as sleep } from 'node:timers/promises'
import { createUIMessageStream } from 'ai'

async function statesWith(options) {
  const stream = createUIMessageStream({
    ...options,
    async execute({ writer }) {
      writer.write({ type: 'data-job', id: 'a', data: 'loading' })
      await sleep(50)
      writer.write({ type: 'data-job', id: 'a', data: 'done' })
    },
  })
  const chunks = []
  for await (const chunk of stream) chunks.push(chunk)
  return chunks.map(chunk => chunk.data).join()
}
const [without, withOnEnd] = [await statesWith({}), await statesWith({ onEnd() {} })]
console.log('without onEnd:', without, '- with it:', withOnEnd)
process.exit(without === 'loading,done' && withOnEnd === 'done,done' ? 0 : 1)
J
