// Implements `importChat` and `exportChat`, which copy messages into and out of a chat's session.
import { type UIMessage, validateUIMessages } from 'ai'
import type { ChatSession } from '../ai.js'
import type { Session } from '../client.js'
import { type Chunk, type Content, type Entry, throughJSON } from './chunks.js'
import {
  bytesOf,
  type HasFiles,
  isPlaceholder,
  itemBytesMax,
  type Split,
  splitMessage,
  splitValue,
  upload,
  withAllFiles,
} from './files.js'
import { toMessage } from './fold.js'

/**
 * The input of the call `append`, with which `importChat` stores a message in batches. If `from` is 0, `items` begin a
 * new message. Otherwise they are further chunks of the last message, starting at the index `from`.
 */
export interface Appendix {
  id: string
  role: Entry['role']
  from: number
  items: HasFiles[]
}

type Chat = Pick<Session<ChatSession>, 'call' | 'query'>

/** The chat to import into or export from: a client's session handle, or a session from `testSession`. */
export interface ChatHandle {
  call(method: any, input: any): Promise<any>
  query(method: any, input: any): Promise<any>
}

/**
 * Reads the content of the message `number` from the item index `from` on, with as many queries as needed. Passes the
 * items of each reply to `add`, and resolves to the last reply.
 */
export async function readRest(
  session: Chat,
  number: number,
  from: number,
  add: (items: any[]) => void,
): Promise<Content> {
  for (let at = from; ;) {
    const content = await session.query('content', { number, from: at })
    add(content.items)
    at += content.items.length
    if (!content.more) return content
  }
}

async function listAll(session: Chat): Promise<Entry[]> {
  let entries = await session.query('entries', { limit: 1000 })
  for (let last; (last = entries[0]?.prev);) {
    const older = await session.query('entries', { last, limit: 1000 })
    if (older.length === 0) break
    entries = [...older, ...entries]
  }
  return entries
}

/**
 * Resolves to all messages of a chat, oldest first, with their files as data URLs. A running answer has its content so
 * far.
 */
export async function exportChat<M extends UIMessage = UIMessage>(session: ChatHandle): Promise<M[]> {
  const messages: UIMessage[] = []
  for (const entry of await listAll(session)) {
    const pages: any[][] = []
    await readRest(session, entry.number, 0, items => pages.push(items))
    const items = await withAllFiles(pages.flat(), (id, index) => session.query('file', { id, index }))
    if (items.length > 0) messages.push(await toMessage(entry, items))
  }
  return throughJSON(messages) as M[]
}

/**
 * Appends messages to an existing chat, without calling the model. `session` must come from a client with an API token.
 * Messages whose ids are already in the chat are skipped, so an interrupted import can be repeated. Rejects with
 * `answer_running` while an answer is being written.
 */
export async function importChat(session: ChatHandle, messages: readonly UIMessage[]): Promise<void> {
  const copies = throughJSON(messages)
  const nonEmpty = copies.filter(message => message.role !== 'assistant' || message.parts?.length !== 0)
  if (nonEmpty.length > 0) await validateUIMessages({ messages: nonEmpty })
  if (copies.some(({ parts }) => parts.some(part => 'url' in part && isPlaceholder(part.url))))
    throw new TypeError('a file has a placeholder as its URL: take the messages from exportChat')
  if (new Set(copies.map(message => message.id)).size < copies.length)
    throw new TypeError('each message needs an id of its own')
  const entries = await listAll(session)
  const known = new Set(entries.map(entry => entry.id))
  const last = entries.at(-1)
  for (const message of copies) {
    if (known.has(message.id) && message.id !== last?.id) continue
    const pages: any[][] = []
    if (message.id === last?.id) await readRest(session, last.number, 0, items => pages.push(items))
    const stored: Chunk[] = pages.flat()
    if (stored.length === 0 || (message.role === 'assistant' && stored.at(-1)!.type !== 'finish'))
      await append(session, message, stored.length)
  }
}

/** Stores one imported message and its files. `from` is the number of its chunks that an interrupted import has already stored, or 0. */
async function append(session: Chat, message: UIMessage, from: number): Promise<void> {
  const { id, role } = message
  const splits: Split<object>[] =
    role === 'assistant'
      ? toChunks(message)
          .slice(from)
          .map(chunk => splitValue(chunk))
      : [splitMessage(message)]
  const batch: Appendix = { id, role, from, items: [] }
  let bytes = 0
  const flush = async () => {
    await session.call('append', batch)
    batch.from += batch.items.splice(0).length
    bytes = 0
  }
  for (const { item, files } of splits) {
    const size = bytesOf(item)
    if (bytes > 0 && (bytes + size > itemBytesMax || files.length > 0)) await flush()
    for (const file of files) await upload(file, piece => session.call('upload', piece))
    batch.items.push(item)
    bytes += size + 1
  }
  await flush()
}

function toChunks({ id, metadata, parts }: UIMessage): Chunk[] {
  const toChunk = (part: UIMessage['parts'][number]): Chunk => ({ type: 'part', part })
  return [{ type: 'start', messageId: id, messageMetadata: metadata }, ...parts.map(toChunk), { type: 'finish' }]
}
