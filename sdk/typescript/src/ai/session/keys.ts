// Tracks the pending idempotency keys: those under which a tool may have had an effect for which the chat has no
// result. The next equal tool call takes such a key instead of a new one; see ../DESIGN.md.
import type { OpenCall } from '../calls.js'
import type { Chunk } from '../chunks.js'

const pendingKeysMax = 256

/** Returns the keys `pending` with `keys` added. Beyond the limit, the oldest are dropped. */
export function addKeys(pending: readonly string[], keys: readonly string[]): readonly string[] {
  return [...new Set([...pending, ...keys])].slice(-pendingKeysMax)
}

/** Returns the pending keys after `chunk`, given the keys `pending` and the tool calls `open` before it. */
export function trackKeys(pending: readonly string[], open: readonly OpenCall[], chunk: Chunk): readonly string[] {
  if (chunk.type !== 'tool-output-available' || chunk.preliminary) {
    const key = keyUsedBy(chunk, open)
    return key === undefined ? pending : addKeys(pending, [key])
  }
  const settled = open.find(call => call.id === chunk.toolCallId)?.key
  return pending.filter(key => key !== settled)
}

/** Returns the key of the tool call that may have an effect from `chunk` on, if there is one. */
export function keyUsedBy(chunk: Chunk, open: readonly OpenCall[]): string | undefined {
  if (chunk.type === 'tool-execution-start') return open.find(call => call.id === chunk.toolCallId)?.key
  return chunk.type === 'tool-input-available' && chunk.runsInPage !== false ? chunk.idempotencyKey : undefined
}
