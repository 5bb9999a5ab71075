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
  if (state.error !== null) await changeEntry(tx, state.last, { error: state.error, length: state.length })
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

/** Appends chunks to the last answer, and updates the open tool calls. */
export async function addChunks(tx: ChatTx, chunks: readonly Chunk[]): Promise<void> {
  if (chunks.length === 0) return
  const openCalls = trackAll(tx.state.openCalls, chunks, tx.state.length)
  await addContent(tx, chunks)
  tx.state.openCalls = openCalls
}

/**
 * Reports whether the content stored for a message number may be returned. False for a removed message whose content is
 * not deleted yet.
 */
export function mayRead({ state }: ChatView, number: number): boolean {
  return number >= 1 && number <= state.last && !state.removed.some(([from, to]) => from <= number && number <= to)
}

/**
 * Yields the metadata of the chat's messages, newest first, starting at the message number `from`. Reads `pageSize`
 * entries from storage at a time.
 */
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

/** Returns the metadata of up to `limit` consecutive messages, oldest first, ending with the message numbered `last`. */
export async function readEntries(history: ChatReaders, last: number, limit: number): Promise<Entry[]> {
  const entries: Entry[] = []
  for await (const entry of entriesBack(history, last, limit)) {
    entries.push(entry)
    if (entries.length >= limit) break
  }
  return entries.reverse()
}

/**
 * Reads the stored items (an answer's chunks, or else one UIMessage) of the message `number`, from the index `from` on.
 * `more` is true if they did not all fit into one read.
 */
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
 * Returns an answer's chunks from the index `from` on, taken from `output`, the list of what the answer's task has
 * emitted. That list includes recent chunks that are not in the history yet. It is read backwards, only as far as
 * needed.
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
      // An output without a value only marks a retry of the task. Keep reading, because a retry keeps the chunks
      // emitted before it.
      if (!progress) continue
      // `tail` holds the later chunks collected so far. If they do not directly follow this output's chunks, drop them,
      // because the result must have no gap.
      if (progress.at + progress.chunks.length !== tailAt) tail = []
      tailAt = progress.at
      tail = [...progress.chunks.slice(Math.max(0, from - progress.at)), ...tail]
      if (progress.at <= from) return tail
    }
    more = page.more
  }
  return []
}
