// The messages that the model gets.
import { isToolUIPart, type UIMessage } from 'ai'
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
    const part = answer.parts.filter(isToolUIPart).findLast(({ toolCallId }) => toolCallId === id)
    const approval = { id: `again-${id}`, isAutomatic: !part?.approval, ...part?.approval, approved: true }
    if (part) Object.assign(part, { state: 'approval-responded', approval, output: undefined, preliminary: undefined })
  }
}
