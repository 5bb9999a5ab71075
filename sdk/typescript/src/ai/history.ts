// The messages of a chat form a chain in a list. An edit begins a new branch, and leaves the former one in place.
import type { UIMessageChunk } from 'ai'
import { list, type ListReader, map, type Readers, type TaskOutput, type Tx } from '../index.js'
import { type Entry, isResult, type Progress } from './chunks.js'

export const collections = {
  messages: list<Omit<Entry, 'number'>>(),
  /** Has the content of each message in pieces. A key has the message's number, and the index at which the piece ends. */
  content: map<unknown[]>(),
}

export const state = {
  /** The beginning of the first message. */
  title: '',
  /** The number of the last message, and how many chunks of it are in `content`. */
  last: 0,
  length: 0,
  /** The tool calls of the last message that have begun to run. */
  started: [] as string[],
  /** Its tool calls that have no result yet. */
  open: [] as string[],
  /** The `body` of the last request. */
  body: null as unknown,
  error: null as string | null,
}

export type ChatTx = Tx<typeof state, typeof collections>
export type History = Readers<typeof collections>

const contentKey = (number: number, end: number) => `${number}:${String(end).padStart(8, '0')}`

/** Adds a message to the end of the chain. */
export function addMessage(tx: ChatTx, id: string, role: Entry['role'], content: unknown): void {
  tx.state.last = tx.messages.append({ id, role, prev: tx.state.last })
  tx.state.length = 0
  addContent(tx, [content])
}

/** Adds to the content of the last message. */
function addContent(tx: ChatTx, items: readonly unknown[]): void {
  if (items.length > 0) tx.content.set(contentKey(tx.state.last, tx.state.length += items.length), [...items])
}

/** Adds to the last answer. */
export function addChunks(tx: ChatTx, chunks: readonly UIMessageChunk[]): void {
  addContent(tx, chunks)
  for (const chunk of chunks) {
    if (chunk.type === 'tool-input-available' && !chunk.providerExecuted) tx.state.open.push(chunk.toolCallId)
    else if (chunk.type === 'reset-step') tx.state.open = []
    else if (isResult(chunk)) tx.state.open = tx.state.open.filter(id => id !== chunk.toolCallId)
  }
}

/** Yields the entries from the number `from` back to the first. It reads `pageSize` of them at a time. */
export async function* entriesBack(history: History, from: number, pageSize: number): AsyncGenerator<Entry, void> {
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
export async function readEntries(history: History, last: number, limit: number): Promise<Entry[]> {
  const entries: Entry[] = []
  for await (const entry of entriesBack(history, last, limit)) if (entries.push(entry) >= limit) break
  return entries.reverse()
}

/** Returns a page of the content of a message, from the index `from` on. */
export async function readContent(history: History, number: number, from: number): Promise<{ items: any[]; more: boolean }> {
  const { items: pieces, more } = await history.content.read({ prefix: `${number}:`, after: contentKey(number, from) })
  const items = pieces.flatMap(piece => piece.value), end = Number(pieces.at(-1)?.key.split(':')[1] ?? from)
  return { items: items.slice(items.length - (end - from)), more }
}

export async function readAllContent(history: History, number: number): Promise<any[]> {
  let all: any[] = []
  for (let more = true, items; more; all = all.concat(items)) ({ items, more } = await readContent(history, number, all.length))
  return all
}

/** Returns the chunks from the index `from` on that the task has emitted. It reads only the end of the output. */
export async function readTail(output: ListReader<TaskOutput>, from: number): Promise<UIMessageChunk[]> {
  let tail: UIMessageChunk[] = [], tailAt: number | undefined
  for (let before: number | undefined, more = true; more;) {
    const page = await output.read({ before, reverse: true, limit: before === undefined ? 8 : 256 })
    for (const { number, value: { value } } of page.items) {
      const progress: Progress | undefined = value
      before = number
      if (!progress) continue // a later attempt has begun, and has saved the chunks before it
      if (progress.at + progress.chunks.length !== tailAt) tail = [] // the chunks in between were not saved
      tailAt = progress.at
      tail = [...progress.chunks.slice(Math.max(0, from - progress.at)), ...tail]
      if (progress.at <= from) return tail
    }
    more = page.more
  }
  return []
}
