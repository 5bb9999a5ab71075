// The AI SDK resumes a tool call only if the tool's schema reproduces the call's input. The stored input is the JSON of
// the schema's output, so a schema that transforms also needs the raw input, as the model has written it.
import { asSchema, isDeepEqualData, type ModelMessage, type ToolSet, toUIMessageChunk } from 'ai'
import type { OpenCall } from '../calls.js'
import { type Chunk, liveChunks, type RawInput, throughJSON } from '../chunks.js'

/** Returns a chunk with the raw input of the AI SDK's `toolCall`, unless the schema has left that input unchanged. */
export function toRawInput(toolCallId: string, toolCall: any): RawInput | undefined {
  // The AI SDK reveals the raw input only in a request for approval.
  const request = toUIMessageChunk({ type: 'tool-approval-request', approvalId: '', toolCall })!
  if (!('inputSchemaInput' in request)) return undefined
  return { type: 'tool-raw-input', toolCallId, inputSchemaInput: request.inputSchemaInput }
}

/** Returns the chunks with the raw inputs of `calls`. Their requests for approval count too. */
export function findRawInputs(chunks: readonly Chunk[], calls: readonly OpenCall[]): RawInput[] {
  return liveChunks(chunks)
    .filter(
      ({ at, chunk }) =>
        'inputSchemaInput' in chunk && calls.some(call => call.id === chunk.toolCallId && call.at < at),
    )
    .map(({ chunk }) => chunk as RawInput)
}

/** Gives the resumed calls in `messages` their raw inputs, and the values that their schemas make of those. */
export async function restoreInputs(raws: readonly RawInput[], messages: ModelMessage[], tools?: ToolSet) {
  const parts = messages.flatMap(({ role, content }) => (role === 'assistant' && Array.isArray(content) ? content : []))
  for (const { toolCallId, inputSchemaInput } of raws) {
    const own = parts.filter(part => 'toolCallId' in part && part.toolCallId === toolCallId)
    const call = own.findLast(part => part.type === 'tool-call')
    const request = own.findLast(part => part.type === 'tool-approval-request')
    if (!call || !request) continue
    const parsed = await asSchema(tools?.[call.toolName]?.inputSchema).validate?.(structuredClone(inputSchemaInput))
    // If the value differs, as with a random default, the schema may still accept the stored input.
    if (!parsed?.success || !isDeepEqualData(throughJSON(parsed.value), call.input)) continue
    call.input = parsed.value
    Object.assign(request, { inputSchemaInput })
  }
}
