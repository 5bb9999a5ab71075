import type { UIMessage } from 'ai'
import { splitMessage } from '../files.js'
import type { FileCache } from './file-cache.js'
import { hasCode, isAway, type Link } from './link.js'
import type { Mirror } from './mirror.js'

/** A message that the page shows, and that the chat is not known to have. */
export interface Unsent {
  message: UIMessage
  body: unknown
  /** The number of the last message that the page had when the user wrote this one. */
  last: number
  /** The number of the message that it replaces, with all later ones. */
  replaces?: number | undefined
  /** A message that is held was refused, or stopped, or put there by `setMessages`. It goes with the next request. */
  state: 'sending' | 'held'
  error?: Error | undefined
  /** It is on its way to the queue. */
  isForQueue?: boolean
}

/** Keeps a user's messages until the chat has them. */
export class Outbox {
  items: Unsent[] = []

  constructor(private readonly link: Link, private readonly mirror: Mirror, private readonly files: FileCache) {}

  /** Forgets the messages that the mirror has. One that seemed to fail may have arrived. */
  reconcile(): void {
    const { transcripts, queue } = this.mirror
    const hasArrived = ({ message: { id }, last, replaces }: Unsent) => replaces === undefined && queue.some(queued => queued.id === id) ||
      transcripts.some(({ entry }) => entry.id === id && entry.number > last)
    this.items = this.items.filter(item => !hasArrived(item))
  }

  drop(items: readonly Unsent[]): void { this.items = this.items.filter(item => !items.includes(item)) }

  /**
   * Sends a message after the held ones in `earlier`, as the AI SDK sends all messages of its page. One of those that the chat refuses
   * again is left out, so that it does not block the chat, and `report` gets its error. It resolves to the number of the chat's last message.
   */
  async send(item: Unsent, earlier: readonly Unsent[], signal: AbortSignal, report: (error: Error) => void): Promise<number> {
    await this.mirror.open()
    for (const other of earlier) {
      await this.#submit(other, false, signal).catch(error => {
        if (signal.aborted || isAway(error)) throw error
        report(error)
      })
    }
    return this.#submit(item, true, signal)
  }

  async #submit(item: Unsent, needsAnswer: boolean, signal: AbortSignal): Promise<number> {
    const last = item.replaces === undefined ? undefined : item.last
    for (let tries = 1; ; tries++) {
      const { item: message, files } = splitMessage(item.message, this.files.find)
      await this.files.store(files, signal)
      try {
        return await this.link.session.call('submit', { message, body: item.body, last, needsAnswer, waits: item.isForQueue })
      } catch (error) {
        if (!hasCode(error, 'unknown_file') || tries > 1) throw error
        // The chat has deleted a file that had no message for an hour, or whose message was removed.
        this.files.forget(id => message.batonFiles!.some(ref => ref.id === id))
      }
    }
  }
}
