import type { UIMessage } from 'ai'
import { splitMessage } from '../files.js'
import type { Seen } from '../session/requests.js'
import type { FileCache } from './file-cache.js'
import { hasCode, isAway, type Link } from './link.js'
import type { Mirror } from './mirror.js'

/** A message that the page shows, and that the chat is not known to have. It has what the page had seen when the user wrote it. */
export interface Unsent extends Seen {
  message: UIMessage
  body: unknown
  /** The number of the message that it replaces, with all later ones. */
  replaces?: number | undefined
  /** A message that is held was refused, or stopped, or put there by `setMessages`. It goes with the next request. */
  state: 'sending' | 'held'
  error?: Error | undefined
  /** It is on its way to the queue. */
  isForQueue?: boolean
  /** Ends its upload. */
  sending?: AbortController
  /** The files that were stored for it. */
  fileIds?: string[]
}

/** Keeps a user's messages until the chat has them. */
export class Outbox {
  items: Unsent[] = []

  constructor(
    private readonly link: Link,
    private readonly mirror: Mirror,
    private readonly files: FileCache,
  ) {}

  /** Forgets the messages that the mirror has. One that seemed to fail may have arrived. */
  reconcile(): void {
    const { transcripts, queue } = this.mirror
    const hasArrived = ({ message: { id }, last, replaces }: Unsent) =>
      (replaces === undefined && queue.some(queued => queued.id === id)) ||
      transcripts.some(({ entry }) => entry.id === id && entry.number > last)
    this.items = this.items.filter(item => !hasArrived(item))
  }

  drop(items: readonly Unsent[]): void {
    this.items = this.items.filter(item => !items.includes(item))
  }

  /** Drops messages that the user has given up, with their files. */
  discard(items: readonly Unsent[]): void {
    for (const item of items) item.sending?.abort() // only the last of the messages that go together has one
    this.drop(items)
    this.files.discard(items.flatMap(item => item.fileIds?.splice(0) ?? []))
  }

  /**
   * Sends a message after the held ones in `earlier`, as the AI SDK sends all messages of its page. One of those that the chat refuses
   * again is left out, so that it does not block the chat, and `report` gets its error. It resolves to the number of the chat's last message.
   */
  async send(
    item: Unsent,
    earlier: readonly Unsent[],
    signal: AbortSignal,
    report: (error: Error) => void,
  ): Promise<number> {
    await this.mirror.open()
    for (const other of earlier) {
      await this.#submit(other, false, signal).catch(error => {
        if (signal.aborted || isAway(error)) throw error
        this.discard([other])
        report(error)
      })
    }
    return this.#submit(item, true, signal)
  }

  async #submit(item: Unsent, needsAnswer: boolean, signal: AbortSignal): Promise<number> {
    const last = item.replaces === undefined ? undefined : item.last
    const replaces = this.mirror.transcripts.find(({ entry }) => entry.number === item.replaces)?.entry.id
    for (let tries = 1; ; tries++) {
      const { item: message, files } = splitMessage(item.message, this.files.find)
      await this.files.store(files, signal)
      item.fileIds = [...(item.fileIds ?? []), ...files.map(file => file.ref.id)]
      if (!this.items.includes(item)) signal.throwIfAborted()
      try {
        return await this.link.session.call('submit', {
          message,
          body: item.body,
          last,
          seen: item.seen,
          replaces,
          needsAnswer,
          waits: item.isForQueue,
        })
      } catch (error) {
        if (!hasCode(error, 'unknown_file') || tries > 1) throw error
        // The chat has deleted a file that had no message for an hour, or whose message was removed.
        this.files.forget(id => message.batonFiles!.some(ref => ref.id === id))
      }
    }
  }
}
