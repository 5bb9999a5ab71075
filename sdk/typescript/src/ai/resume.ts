// How an answer goes on from the chunks that it has: after a crash, or after the responses of a page.
import { isToolUIPart, type UIMessage, type UIMessageChunk } from 'ai'
import { isResult } from './chunks.js'

/** Returns whether the last step of an answer needs nothing more, must be written again, or is followed by another. */
export function judgeLastStep(chunks: readonly UIMessageChunk[], started: readonly string[]): 'finished' | 'incomplete' | 'continues' {
  const lastOf = (...types: string[]) => chunks.findLastIndex(chunk => types.includes(chunk.type))
  const finish = lastOf('finish'), begin = lastOf('start-step', 'reset-step')
  if (finish === chunks.length - 1) return 'finished'
  if (begin <= finish) return 'continues'
  const step = chunks.slice(begin + 1)
  const calls = step.flatMap(chunk => (chunk.type === 'tool-input-available' || chunk.type === 'tool-input-error') && !chunk.providerExecuted ? chunk.toolCallId : [])
  const hasResult = (id: string) => step.some(chunk => isResult(chunk) && chunk.toolCallId === id)
  if (step.some(chunk => chunk.type === 'finish-step')) return calls.length > 0 && calls.every(hasResult) ? 'continues' : 'finished'
  return calls.some(id => started.includes(id) || hasResult(id)) ? 'continues' : 'incomplete'
}

/**
 * Returns the chunks after which the model can go on. The AI SDK runs an approved call before it asks the model, so a call that has
 * begun to run is approved. Any other call without a result fails, because nothing says that it may run.
 */
export function settleToolCalls(answer: UIMessage, started: readonly string[]): UIMessageChunk[] {
  return answer.parts.filter(isToolUIPart).flatMap((part): UIMessageChunk[] => {
    const { toolCallId, state } = part, approvalId = `again-${toolCallId}`
    const isOpen = state === 'input-available' || state === 'approval-requested' || state === 'output-available' && part.preliminary
    if (!isOpen || part.providerExecuted) return []
    return started.includes(toolCallId)
      ? [{ type: 'tool-approval-request', approvalId, toolCallId, isAutomatic: true }, { type: 'tool-approval-response', approvalId, approved: true }]
      : [abandon(toolCallId, started)]
  })
}

/** Returns the result of a tool call that will get no other. The model reads it. */
export function abandon(toolCallId: string, started: readonly string[]): UIMessageChunk {
  const errorText = started.includes(toolCallId) ? 'The tool was interrupted. It may have taken effect.' : 'The tool has not run. Call it again if it is still needed.'
  return { type: 'tool-output-error', toolCallId, errorText }
}

/** Reports whether an answer waits for an approval, or for the result of a tool that runs in a page. */
export function isWaiting(answer: UIMessage): boolean {
  return answer.parts.filter(isToolUIPart).some(part => part.state === 'approval-requested' || part.state === 'input-available' && !part.providerExecuted)
}

/** What a page has added to a tool call. */
export interface ToolResponse { toolCallId: string; approved?: boolean; reason?: string; output?: unknown; errorText?: string }

/** Returns the chunks for those responses that an answer waits for. A page cannot change anything else of it. */
export function acceptResponses(answer: UIMessage, responses: readonly ToolResponse[]): UIMessageChunk[] {
  const text = (value: unknown) => typeof value === 'string' ? value : undefined
  return answer.parts.filter(isToolUIPart).flatMap((part): UIMessageChunk[] => {
    const { toolCallId } = part, response = responses.find(response => response?.toolCallId === toolCallId), errorText = text(response?.errorText)
    if (part.state === 'approval-requested' && typeof response?.approved === 'boolean') {
      return [{ type: 'tool-approval-response', approvalId: part.approval.id, approved: response.approved, reason: text(response.reason) }]
    }
    if (part.state !== 'input-available' || part.providerExecuted || !response || response.approved !== undefined) return []
    return [errorText === undefined ? { type: 'tool-output-available', toolCallId, output: response.output ?? null } : { type: 'tool-output-error', toolCallId, errorText }]
  })
}
