// The messages that the model gets.
import { isToolUIPart, type UIMessage } from 'ai'
import type { OpenCall } from '../calls.js'
import type { Entry } from '../chunks.js'
import { filesOf, type HasFiles, withAllFiles } from '../files.js'
import { toMessage } from '../fold.js'
import { readPiece } from '../session/files.js'
import { readAllContent, readEntries } from '../session/history.js'
import type { ChatReaders } from '../session/schema.js'

/** Older messages are left out once the newer ones have so many bytes, with their files. The last question is always there. */
const promptBytesMax = 128 << 20

export async function readMessage(chat: ChatReaders, entry: Entry, items: readonly HasFiles[]): Promise<UIMessage> {
  return toMessage(entry, await withAllFiles(items, (id, index) => readPiece(chat, id, index)))
}

/** Returns up to `count` messages that precede an answer, oldest first. If older ones are left out, the first is no answer. */
export async function readEarlier(chat: ChatReaders, answer: Entry, count: number): Promise<UIMessage[]> {
  const taken: { entry: Entry; items: HasFiles[] }[] = []
  let bytes = 0
  for (const entry of (await readEntries(chat, answer.prev, count)).reverse()) {
    const items = await readAllContent(chat, entry.number)
    bytes += JSON.stringify(items).length + items.flatMap(filesOf).reduce((sum, ref) => sum + ref.size, 0)
    if (bytes > promptBytesMax && taken.length > 0) break
    if (items.length > 0) taken.unshift({ entry, items })
  }
  while (taken.length > 1 && taken[0]!.entry.role === 'assistant' && taken[0]!.entry.prev > 0) taken.shift()
  return Promise.all(taken.map(({ entry, items }) => readMessage(chat, entry, items)))
}

/** Marks the interrupted calls of an answer as approved, because the AI SDK runs approved calls before it asks the model. */
export function approveInterrupted(answer: UIMessage, calls: readonly OpenCall[]): void {
  for (const { id } of calls.filter(call => call.started)) {
    const part = answer.parts.filter(isToolUIPart).findLast(({ toolCallId }) => toolCallId === id)
    const approval = { id: `again-${id}`, isAutomatic: !part?.approval, ...part?.approval, approved: true }
    if (part) Object.assign(part, { state: 'approval-responded', approval, output: undefined, preliminary: undefined })
  }
}
