// Reads a chat's messages, and adds to them.
import type { UIMessage } from 'ai'
import type { ListReader, TaskOutput } from '../../index.js'
import { trackAll } from '../calls.js'
import type { Chunk, Entry, Progress } from '../chunks.js'
import type { HasFiles } from '../files.js'
import { attachFiles } from './files.js'
import type { ChatReaders, ChatTx, ChatView } from './schema.js'

export const contentKey = (number: number, end: number) => `${number}:${String(end).padStart(8, '0')}`

export function titleOf({ parts }: UIMessage): string {
  const text = parts.find(part => part.type === 'text')?.text ?? ''
  return [...text.slice(0, 160)].slice(0, 80).join('')
}

/** Appends a message to the history. `first` is the whole message, or the first chunk of an answer. */
export async function addMessage(
  tx: ChatTx,
  id: string,
  role: Entry['role'],
  first: (UIMessage | Chunk) & HasFiles,
): Promise<void> {
  const { state } = tx
  if (state.error !== null) await changeEntry(tx, state.last, { error: state.error })
  state.last = tx.messages.append({ id, role, prev: state.last })
  state.length = 0
  state.resumedAt = 0
  state.error = null
  if (role === 'user' && state.title === '') {
    state.title = titleOf(first as UIMessage)
    state.titleFrom = state.last
  }
  await addContent(tx, [first])
  state.openCalls = []
}

export async function changeEntry(tx: ChatTx, number: number, fields: Partial<Entry>): Promise<void> {
  tx.messages.set(number, { ...(await tx.messages.get(number))!, ...fields })
}

async function addContent(tx: ChatTx, items: readonly HasFiles[]): Promise<void> {
  await attachFiles(tx, items, tx.state.last)
  tx.state.length += items.length
  tx.content.set(contentKey(tx.state.last, tx.state.length), [...items])
}

/** Appends chunks to the last answer, and updates the list of open tool calls. */
export async function addChunks(tx: ChatTx, chunks: readonly Chunk[]): Promise<void> {
  if (chunks.length === 0) return
  const calls = trackAll(tx.state.openCalls, chunks, tx.state.length)
  await addContent(tx, chunks)
  tx.state.openCalls = calls
}

/**
 * Reports whether the content stored for a message number may be returned. False for a removed message whose content is
 * not deleted yet.
 */
export function mayRead({ state }: ChatView, number: number): boolean {
  return number >= 1 && number <= state.last && !state.removed.some(([from, to]) => from <= number && number <= to)
}

/** Yields the entries from the number `from` back to the first. It reads `pageSize` of them at a time. */
export async function* entriesBack(history: ChatReaders, from: number, pageSize: number): AsyncGenerator<Entry, void> {
  for (let next = from; next > 0;) {
    const { items } = await history.messages.read({ before: next + 1, reverse: true, limit: pageSize })
    if (items[0]?.number !== next) return
    for (const { number, value } of items) {
      if (number !== next) continue
      next = value.prev
      yield { number, ...value }
    }
  }
}

/** Returns up to `limit` entries that end with the number `last`, oldest first. */
export async function readEntries(history: ChatReaders, last: number, limit: number): Promise<Entry[]> {
  const entries: Entry[] = []
  for await (const entry of entriesBack(history, last, limit)) {
    entries.push(entry)
    if (entries.length >= limit) break
  }
  return entries.reverse()
}

/** Returns a page of the content of a message, from the index `from` on. */
export async function readContent(
  history: ChatReaders,
  number: number,
  from: number,
): Promise<{ items: any[]; more: boolean }> {
  const { items: pieces, more } = await history.content.read({ prefix: `${number}:`, after: contentKey(number, from) })
  const items = pieces.flatMap(piece => piece.value)
  const end = Number(pieces.at(-1)?.key.split(':')[1] ?? from)
  return { items: items.slice(items.length - (end - from)), more }
}

/**
 * Returns the answer's chunks from the index `from` on, as found in its task's output. Reads the output backwards, only
 * as far as needed.
 */
export async function readTail(output: ListReader<TaskOutput>, from: number): Promise<Chunk[]> {
  let tail: Chunk[] = []
  let tailAt: number | undefined
  for (let before: number | undefined, more = true; more;) {
    const page = await output.read({ before, reverse: true, limit: before === undefined ? 8 : 256 })
    for (const {
      number,
      value: { value },
    } of page.items) {
      const progress: Progress | undefined = value
      before = number
      // An empty output marks the start of another attempt, which saves the chunks emitted before it.
      if (!progress) continue
      // The chunks between this output and `tail` were never saved, so drop those after the gap.
      if (progress.at + progress.chunks.length !== tailAt) tail = []
      tailAt = progress.at
      tail = [...progress.chunks.slice(Math.max(0, from - progress.at)), ...tail]
      if (progress.at <= from) return tail
    }
    more = page.more
  }
  return []
}
