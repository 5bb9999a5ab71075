// What pages and back ends read of a chat.
import type { UIMessage } from 'ai'
import type { Content, Entry } from '../chunks.js'
import { readPiece } from './files.js'
import { mayRead, readContent, readEntries, readTail } from './history.js'
import { isQueued } from './queue.js'
import type { ChatView } from './schema.js'

const entriesMax = 1000
/**
 * If the JSON of the stored chunks is longer than this, a reply of `content` has no room for a running answer's unsaved
 * chunks.
 */
const pageLengthMax = 200 << 10

export const queries = {
  title: (view: ChatView): string => view.state.title,

  /** Lists the latest messages, and the ids of those in the queue. */
  async status(
    view: ChatView,
    { limit }: { limit: number },
  ): Promise<{ entries: Entry[]; queue: string[]; removals: number }> {
    const { last, queue, removals } = view.state
    return {
      entries: await readEntries(view, last, Math.min(limit, entriesMax)),
      queue: queue.map(item => item.id),
      removals,
    }
  },

  /** Lists up to 1,000 messages that end with the number `last`, or with the last message. */
  entries(view: ChatView, { last = view.state.last, limit }: { last?: number; limit: number }): Promise<Entry[]> {
    return readEntries(view, last, Math.min(limit, entriesMax))
  },

  /** Returns the items of a message from the index `from` on. A message that was removed has none. */
  async content(view: ChatView, { number, from }: { number: number; from: number }): Promise<Content> {
    const { last, error, asker } = view.state
    const isLast = number === last
    const running = isLast && view.task('answer') !== undefined
    const status = { running, error: isLast ? error : null, isLast, isOwn: asker === '' || asker === view.identity }
    if (!mayRead(view, number)) return { items: [], more: false, ...status }
    const { items, more } = await readContent(view, number, from)
    if (!running) return { items, more, ...status, length: (isLast && view.state.length) || undefined }
    if (more) return { items, more, ...status }
    if (JSON.stringify(items).length > pageLengthMax) return { items, more: true, ...status }
    return { items: [...items, ...(await readTail(view.output('answer'), from + items.length))], more, ...status }
  },

  async queued(view: ChatView, { id }: { id: string }): Promise<UIMessage | undefined> {
    return (await view.queued.get(id))?.message
  },

  /** Returns a piece of a file as base64, if a stored or queued message refers to the file. */
  async file(view: ChatView, { id, index }: { id: string; index: number }): Promise<string | undefined> {
    for (const owner of (await view.fileRecords.get(id))?.owners ?? []) {
      if (typeof owner === 'string' ? isQueued(view, owner) : mayRead(view, owner)) return readPiece(view, id, index)
    }
  },
}
