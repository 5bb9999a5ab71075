// Tracks the open tool calls of an answer: those that have no result yet. The session's handlers, the task that writes
// the answer, and the browser all use this module.
import { isToolUIPart } from 'ai'
import { type Chunk, isResult } from './chunks.js'

export interface OpenCall {
  /** The `toolCallId`. It is unique only within one step of the model. */
  id: string
  /** The index, among the answer's chunks, of the chunk that made this tool call. Unlike `id`, it is unique in the answer. */
  at: number
  byProvider?: boolean | undefined
  runsInPage?: boolean | undefined
  approvalId?: string | undefined
  approved?: boolean | undefined
  started?: boolean
}

/**
 * Returns the tool calls that still have no result after `chunk`, given the calls `open` that had none before that
 * chunk. `at` is the chunk's index in the answer.
 */
export function track(open: readonly OpenCall[], chunk: Chunk, at: number): readonly OpenCall[] {
  switch (chunk.type) {
    case 'start-step':
      return []
    case 'reset-step':
      return chunk.open ?? open.filter(call => call.at < (chunk.to ?? 0))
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

/**
 * Returns the tool calls that still have no result after `chunks`, given the calls `open` that had none before them.
 * `from` is the index in the answer of the first of `chunks`.
 */
export function trackAll(open: readonly OpenCall[], chunks: readonly Chunk[], from: number): readonly OpenCall[] {
  return chunks.reduce((calls, chunk, i) => track(calls, chunk, from + i), open)
}

export function waitsForApproval(call: OpenCall): boolean {
  return call.approvalId !== undefined && call.approved === undefined
}

/**
 * Reports whether a tool call waits for its result from a page. A page may send that result once the answer has stopped
 * running.
 */
export function waitsForResult(call: OpenCall): boolean {
  return call.approvalId === undefined && !call.started && !call.byProvider && call.runsInPage !== false
}

export function isWaiting(call: OpenCall): boolean {
  return waitsForApproval(call) || waitsForResult(call)
}

/**
 * Returns error or denial chunks that end tool calls which will never get a real result. The error texts are written
 * for the model.
 */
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

/** Returns the error text that the model gets in place of a tool result that could not be stored. */
export function unstoredText(error: Error): string {
  return `The tool has run, but its result was not stored: ${error.message}`
}

/** A browser page's response to a tool call: the user's approval or denial, or the result of a tool that ran in the page. */
export interface ToolResponse {
  toolCallId: string
  approved?: boolean
  reason?: string | undefined
  output?: unknown
  errorText?: string | undefined
}

/**
 * Converts a page's approval or result to a chunk. Returns undefined unless the tool call waits for that kind of
 * response, so a page cannot change anything else in an answer.
 */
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
