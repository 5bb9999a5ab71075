// The tool calls of an answer that have no result yet. Handlers, tasks and pages all find them with `track`.
import { isToolUIPart } from 'ai'
import { type CallChunk, type Chunk, isResult } from './chunks.js'

export interface OpenCall {
  /** The `toolCallId`. A later step may use it again. */
  id: string
  /** The index of the call's chunk, which is unique in the answer. */
  at: number
  byProvider?: boolean | undefined
  runsInPage?: boolean | undefined
  approvalId?: string | undefined
  approved?: boolean | undefined
  started?: boolean
}

/** Returns the open calls after a further chunk, whose index is `at`. */
export function track(open: readonly OpenCall[], chunk: Chunk, at: number): readonly OpenCall[] {
  switch (chunk.type) {
    case 'start-step':
      return []
    case 'reset-step':
      return open.filter(call => call.at < (chunk.to ?? 0))
    case 'tool-input-available':
      return [...open, { id: chunk.toolCallId, at, byProvider: chunk.providerExecuted, runsInPage: chunk.runsInPage }]
    case 'tool-approval-request':
      return open.map(call =>
        call.id === chunk.toolCallId ? { ...call, approvalId: chunk.approvalId, approved: undefined } : call,
      )
    case 'tool-approval-response':
      return open.map(call => (call.approvalId === chunk.approvalId ? { ...call, approved: chunk.approved } : call))
    case 'tool-execution-start':
      return open.map(call => (call.id === chunk.toolCallId ? { ...call, started: true } : call))
    case 'part':
      return trackPart(open, chunk.part, at)
    default:
      return isResult(chunk) ? open.filter(call => call.id !== chunk.toolCallId) : open
  }
}

function trackPart(
  open: readonly OpenCall[],
  part: Extract<Chunk, { type: 'part' }>['part'],
  at: number,
): readonly OpenCall[] {
  if (part.type === 'step-start') return []
  if (!isToolUIPart(part) || !['input-available', 'approval-requested', 'approval-responded'].includes(part.state))
    return open
  return [
    ...open,
    {
      id: part.toolCallId,
      at,
      byProvider: part.providerExecuted,
      approvalId: part.approval?.id,
      approved: part.approval?.approved,
    },
  ]
}

/** Returns the open calls after some chunks, the first of which has the index `from`. */
export function trackAll(open: readonly OpenCall[], chunks: readonly Chunk[], from: number): readonly OpenCall[] {
  return chunks.reduce((calls, chunk, i) => track(calls, chunk, from + i), open)
}

export function waitsForApproval(call: OpenCall): boolean {
  return call.approvalId !== undefined && call.approved === undefined
}

/** Reports whether a page may give the call its result, once the answer is not running. */
export function waitsForResult(call: OpenCall): boolean {
  return call.approvalId === undefined && !call.started && !call.byProvider && call.runsInPage !== false
}

export function isWaiting(call: OpenCall): boolean {
  return waitsForApproval(call) || waitsForResult(call)
}

/** Returns results for calls that will get no other. The model reads them. */
export function abandon(calls: readonly OpenCall[]): Chunk[] {
  return calls
    .filter(call => !call.byProvider)
    .map(call =>
      call.approved === false
        ? { type: 'tool-output-denied', toolCallId: call.id }
        : { type: 'tool-output-error', toolCallId: call.id, errorText: abandonedText(call) },
    )
}

function abandonedText(call: OpenCall): string {
  if (call.started) return 'The tool was interrupted. It may have taken effect.'
  if (waitsForResult(call)) return 'The tool has given no result. If it runs in the page, it may have taken effect.'
  return 'The tool has not run. Call it again if it is still needed.'
}

/** Returns the result of a call whose own result was refused. */
export function unstoredText(error: Error): string {
  return `The tool has run, but its result was not stored: ${error.message}`
}

/** Returns the key of the call whose chunk has the index `at`. A call of an imported answer has no stored key. */
export function keyOf(answerId: string, at: number, chunk: Chunk): string {
  return (chunk as CallChunk).idempotencyKey ?? `${answerId}-${at}`
}

/** What a page adds to a tool call: an approval, or a result. */
export interface ToolResponse {
  toolCallId: string
  approved?: boolean
  reason?: string | undefined
  output?: unknown
  errorText?: string | undefined
}

/** Returns the chunk for a response, if the call waits for such a response. A page cannot change anything else of an answer. */
export function chunkForResponse(call: OpenCall, response: ToolResponse): Chunk | undefined {
  const text = (value: unknown) => (typeof value === 'string' ? value : undefined)
  if (waitsForApproval(call) && typeof response.approved === 'boolean') {
    return {
      type: 'tool-approval-response',
      approvalId: call.approvalId!,
      approved: response.approved,
      reason: text(response.reason),
    }
  }
  if (!waitsForResult(call) || response.approved !== undefined) return undefined
  const errorText = text(response.errorText)
  if (errorText !== undefined) return { type: 'tool-output-error', toolCallId: call.id, errorText }
  return { type: 'tool-output-available', toolCallId: call.id, output: response.output ?? null }
}
