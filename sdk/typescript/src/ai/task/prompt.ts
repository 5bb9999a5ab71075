// The messages that the model gets.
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

/** Marks the interrupted calls of an answer as approved, because the AI SDK runs approved calls before it asks the model. */
export function approveInterrupted(answer: UIMessage, calls: readonly OpenCall[]): void {
  for (const { id } of calls.filter(call => call.started)) {
    const part = findCall(answer, id)
    const approval = { id: `again-${id}`, isAutomatic: !part?.approval, ...part?.approval, approved: true }
    if (part) Object.assign(part, { state: 'approval-responded', approval, output: undefined, preliminary: undefined })
  }
}

/**
 * Returns a transform for `streamText` that repeats some calls of an answer at the start of the stream. With a callback such as
 * `onEnd`, the AI SDK builds a message from the stream, and throws at the result of a call that the stream has not had.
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
