import type { UIMessage } from 'ai'
import { splitMessage } from '../files.js'
import type { Seen } from '../session/requests.js'
import type { FileCache } from './file-cache.js'
import { hasCode, isAway, type Link } from './link.js'
import type { Mirror } from './mirror.js'

/**
 * A message that the page shows, but that the session has not confirmed. `last` and `seen` record how much of the chat
 * the page had when the user wrote the message.
 */
export interface Unsent extends Seen {
  message: UIMessage
  body: unknown
  /** For an edit: the number of the first message to replace. All later messages are replaced too. */
  replaces?: number | undefined
  /**
   * `sending` means that the message's request is under way. `held` means that the message waits to be sent along with
   * the user's next message, because its own request failed or was stopped, or because `setMessages` added it.
   */
  state: 'sending' | 'held'
  error?: Error | undefined
  /** True if the message was sent during an answer, so that the page shows it in the queue. */
  isForQueue?: boolean
  /** Aborts the upload of the message's files. */
  sending?: AbortController
  /** The ids of the files that were uploaded for the message. */
  fileIds?: string[]
}

/** Holds the messages that a user has written until the chat's session has stored them. */
export class Outbox {
  items: Unsent[] = []

  constructor(
    private readonly link: Link,
    private readonly mirror: Mirror,
    private readonly files: FileCache,
  ) {}

  /**
   * Removes the messages that have appeared in the chat or its queue. A message can arrive even though its request
   * seemed to fail.
   */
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

  /** Removes unsent messages from the outbox, aborts their uploads, and deletes the files that were already uploaded for them. */
  discard(items: readonly Unsent[]): void {
    // `sending`, the upload's AbortController, may be unset: of several messages that are sent together, only the last
    // has one.
    for (const item of items) item.sending?.abort()
    this.drop(items)
    this.files.discard(items.flatMap(item => item.fileIds?.splice(0) ?? []))
  }

  /**
   * Sends the unsent messages in `earlier` and then `item`, just as the AI SDK sends all of a page's messages. If the
   * session refuses an earlier message, that message is dropped so that it cannot block the chat, and `report` gets the
   * error. Resolves to the number of the chat's last message.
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
        // The session has deleted a file, because it was unused for an hour or its message was removed. Upload the
        // files again.
        this.files.forget(id => message.batonFiles!.some(ref => ref.id === id))
      }
    }
  }
}
