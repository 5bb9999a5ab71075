import type { AbstractChat, UIMessage } from 'ai'
import type { BatonError } from '../client.js'
import { type Entry, toMessage } from './chunks.js'
import type { BatonTransport } from './transport.js'

/** While a chat has a request of its own, the follower looks so often whether that has ended. */
const idlePollMs = 50
/** The pause after a query that has run out of time. */
const retryMs = 1000

/** Keeps the messages of a chat equal to those of its session, whichever tab or device changes them. */
export class ChatFollower<M extends UIMessage = UIMessage> {
  #entries: Entry[] = []
  #loadedOlder: Promise<unknown> = Promise.resolve()
  readonly #pageSize: number

  /** `pageSize` is the number of messages to load at a time. It is rounded up to whole turns. */
  constructor(private readonly chat: AbstractChat<M>, private readonly transport: BatonTransport<M>, pageSize = 20) { this.#pageSize = pageSize + pageSize % 2 }

  /** Reports whether the session has messages before those of the chat. */
  get hasOlder(): boolean { return (this.#entries[0]?.prev ?? 0) > 0 }

  /** Loads the latest messages, and follows the session until `signal` aborts or the session is closed. It rejects if the access ends. */
  async follow(signal: AbortSignal): Promise<void> {
    const after = await this.#refreshUntilDone(signal), failed = new AbortController()
    let isDue = false, refreshing: Promise<void> | undefined
    const refreshWhileDue = async () => {
      while (isDue) {
        isDue = false
        await this.#refreshUntilDone(signal)
      }
      refreshing = undefined
    }
    const refresh = this.transport.onrefused = () => {
      isDue = true
      refreshing ??= refreshWhileDue().catch(error => failed.abort(error))
    }
    for await (const event of this.transport.session.pushes({ after, signal: AbortSignal.any([signal, failed.signal]) })) {
      if (event.type === 'gap' && event.missed === 0) this.#forget()
      if (event.type === 'gap' || event.topic === 'changed') refresh()
    }
    if (!signal.aborted) failed.signal.throwIfAborted()
  }

  /** Adds a page of older messages to the front of the chat. */
  loadOlder(): Promise<void> {
    const loaded = this.#loadedOlder.then(async () => {
      const [first] = this.#entries
      if (!first?.prev) return
      const { value: older } = await this.transport.reader.entries(this.#pageSize, first.prev)
      const messages = await Promise.all(older.map(async entry => (await this.#load(entry)).message))
      if (this.#entries[0] !== first) return
      this.#entries = [...older, ...this.#entries]
      this.chat.messages = [...messages, ...this.chat.messages]
    })
    this.#loadedOlder = loaded.catch(() => {})
    return loaded
  }

  #forget(): void {
    this.#entries = []
    this.transport.reader.forget()
    this.transport.shown.clear()
  }

  /** Is `#refresh`, and outlasts a lost network, an app that is away, and a function for credentials that fails. */
  async #refreshUntilDone(signal: AbortSignal): Promise<string> {
    for (;;) {
      try {
        return await this.#refresh(signal)
      } catch (error) {
        if (signal.aborted || !(error as BatonError)?.retryable) throw error
        await new Promise(resolve => setTimeout(resolve, retryMs))
      }
    }
  }

  /** Brings the chat up to date once it has no request of its own, and returns the last push that it then includes at least. */
  async #refresh(signal: AbortSignal): Promise<string> {
    const { chat, transport: { shown } } = this, isBusy = () => chat.status === 'submitted' || chat.status === 'streaming'
    for (;;) {
      while (isBusy() && !signal.aborted) await new Promise(resolve => setTimeout(resolve, idlePollMs))
      const known = this.#entries, before = chat.messages, { entries, lastPush } = await this.#list(known, signal)
      const loaded = await Promise.all(entries.map(entry => {
        // Only the last message can change.
        const present = known.includes(entry) && entry !== known.at(-1) && shown.has(entry.number) && before.find(message => message.id === entry.id)
        return present ? { message: present, length: shown.get(entry.number)!, running: false } : this.#load(entry, before, signal)
      }))
      if (isBusy() || known !== this.#entries || before !== chat.messages) continue
      this.#entries = entries
      for (const [i, { length }] of loaded.entries()) shown.set(entries[i]!.number, length)
      if (loaded.length !== before.length || loaded.some(({ message }, i) => message !== before[i])) chat.messages = loaded.map(({ message }) => message)
      if (loaded.at(-1)?.running) await Promise.race([chat.resumeStream(), new Promise(resolve => setTimeout(resolve, idlePollMs))])
      return lastPush
    }
  }

  /** Returns the known entries that are still in the chain, and all newer ones. Without known entries it returns one page. */
  async #list(known: readonly Entry[], signal: AbortSignal): Promise<{ entries: Entry[]; lastPush: string }> {
    const { value: latest, lastPush } = await this.transport.reader.entries(this.#pageSize, undefined, signal)
    const joint = known.findIndex(entry => entry.number === latest[0]?.prev)
    return { entries: [...known.slice(0, joint + 1), ...latest.map(entry => known.find(({ number }) => number === entry.number) ?? entry)], lastPush }
  }

  /** A message of `present` is kept if it has all content, because the user may have responded to some of its tool calls. */
  async #load(entry: Entry, present: readonly M[] = [], signal?: AbortSignal): Promise<{ message: M; length: number; running: boolean }> {
    const { reader, shown } = this.transport, { running } = await reader.catchUp(entry.number, signal)
    const content = reader.content(entry.number), { length } = content
    const kept = shown.get(entry.number) === length && present.find(message => message.id === entry.id)
    return { message: kept || await toMessage(entry, content) as M, length, running }
  }
}
