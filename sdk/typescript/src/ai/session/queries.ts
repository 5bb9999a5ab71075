// The query handlers with which browsers and back ends read a chat.
import type { UIMessage } from 'ai'
import type { Content, Entry } from '../chunks.js'
import { readPiece } from './files.js'
import { mayRead, readContent, readEntries, readTail } from './history.js'
import { isQueued } from './queue.js'
import type { ChatView } from './schema.js'

const entriesMax = 1000
/**
 * A size threshold for replies of the query `content`, in JSON characters. If the stored chunks in a reply exceed it, a
 * running answer's newest chunks, which are not in the history yet, are left for the next reply.
 */
const pageLengthMax = 200 << 10

export const queries = {
  title: (view: ChatView): string => view.state.title,

  /**
   * Returns the metadata of the latest `limit` messages, the ids of the queued messages, and a counter that grows
   * whenever messages are removed.
   */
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

  /** Returns the metadata of up to `limit` messages (at most 1,000), oldest first, ending with the message numbered `last`. */
  entries(view: ChatView, { last = view.state.last, limit }: { last?: number; limit: number }): Promise<Entry[]> {
    return readEntries(view, last, Math.min(limit, entriesMax))
  },

  /**
   * Returns the stored items (an answer's chunks, or else one UIMessage) of the message `number`, from the index `from`
   * on. A removed message has no items.
   */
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
