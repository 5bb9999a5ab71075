// Builds the messages of the model's prompt from stored content, and prepares interrupted tool calls to run again.
import { getToolName, isToolUIPart, type UIMessage } from 'ai'
import type { OpenCall } from '../calls.js'
import type { Entry } from '../chunks.js'
import { type HasFiles, withAllFiles } from '../files.js'
import { toMessage } from '../fold.js'
import { readPiece } from '../session/files.js'
import type { ChatReaders } from '../session/schema.js'

export async function readMessage(chat: ChatReaders, entry: Entry, items: readonly HasFiles[]): Promise<UIMessage> {
  return toMessage(entry, await withAllFiles(items, (id, index) => readPiece(chat, id, index)))
}

/**
 * Makes the tool calls that a crash interrupted run again, by marking them as approved in `answer`. The AI SDK runs
 * approved tool calls before it calls the model.
 */
export function approveInterrupted(answer: UIMessage, calls: readonly OpenCall[]): void {
  for (const { id } of calls.filter(call => call.started)) {
    const part = findCall(answer, id)
    const approval = { id: `again-${id}`, isAutomatic: !part?.approval, ...part?.approval, approved: true }
    if (part) Object.assign(part, { state: 'approval-responded', approval, output: undefined, preliminary: undefined })
  }
}

/**
 * Returns a transform for `streamText` that inserts `calls`, tool calls from an earlier run of `answer`, at the start
 * of the new stream. If the app uses a callback such as `onEnd`, the AI SDK would otherwise throw at their results,
 * because it has not seen the calls.
 */
export function repeatCalls(answer: UIMessage, calls: readonly OpenCall[]): () => TransformStream {
  const repeated = calls
    .flatMap(({ id }) => findCall(answer, id) ?? [])
    .map(part => ({
      type: 'tool-call',
      toolCallId: part.toolCallId,
      toolName: getToolName(part),
      input: part.input,
      dynamic: part.type === 'dynamic-tool',
      providerExecuted: part.providerExecuted,
    }))
  return () =>
    new TransformStream({
      transform(part, stream) {
        stream.enqueue(part)
        if (part.type === 'start') for (const call of repeated) stream.enqueue(call)
      },
    })
}

function findCall(answer: UIMessage, id: string) {
  return answer.parts.filter(isToolUIPart).findLast(({ toolCallId }) => toolCallId === id)
}
