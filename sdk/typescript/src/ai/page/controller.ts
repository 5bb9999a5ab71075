import {
  type AbstractChat,
  type ChatRequestOptions,
  type ChatState,
  type ChatStatus,
  convertFileListToFileUIParts,
  type UIMessage,
} from 'ai'
import type { Client } from '../../client.js'
import type { OpenCall, ToolResponse } from '../calls.js'
import { throughJSON } from '../chunks.js'
import { fullCodes, toPassiveURL } from '../files.js'
import type { Schemas } from '../fold.js'
import type { Seen } from '../session/requests.js'
import { Callbacks, type Listeners } from './callbacks.js'
import { findChange, isEquivalent, isStoppedQuestion } from './changes.js'
import { FileCache } from './file-cache.js'
import { Follower } from './follower.js'
import { hasCode, isAway, Link, Serial, sleep } from './link.js'
import { Mirror } from './mirror.js'
import { Outbox, type Unsent } from './outbox.js'
import { Responses } from './responses.js'

export interface ChatControllerOptions<M extends UIMessage> extends Listeners<M>, Schemas {
  /**
   * How many messages to load at first, and with each `loadOlder`: 1 to 1,000, rounded up to an even number so that
   * questions and answers load in pairs. The default is 20.
   */
  pageSize?: number
  /**
   * If false, large files are not downloaded automatically. Their URL is a placeholder until you pass it to `loadFile`.
   */
  loadFiles?: boolean
}

/**
 * A chat object of the AI SDK. The type is minimal, so that it fits any UI framework and any installed copy of the
 * package `ai`.
 */
export interface StockChat {
  readonly id: string
  readonly generateId: () => string
}

type Methods = Pick<AbstractChat<UIMessage>, 'sendMessage' | 'regenerate' | 'addToolOutput' | 'addToolApprovalResponse'>

/**
 * Describes the removal of the chat's last messages: `replaces` is the number of the first one to remove. The inherited
 * fields tell how much of the chat the page had loaded, so that the session can refuse to remove messages that the user
 * has not seen.
 */
interface Cut extends Seen {
  replaces: number
}

const retryMs = 1000

/**
 * Connects a chat of the AI SDK to the `defineChat` session with the same id. The controller replaces the chat's
 * methods with requests to that session. It derives the chat's messages, status and error from the session and from the
 * page's unsent changes. Callbacks such as `onFinish` also run for the answers that other tabs have asked for.
 *
 * With the `Chat` of Vue or Svelte: `const stopFollowing = new ChatController(new Chat({ id }), client).follow()`.
 *
 * `removeMessages` and `clear` reject with their errors, and a failed `stop` goes to `onError`. Other requests set the
 * chat's `error`, whose `appCode` may be:
 *
 * - `chat_changed`: the request would remove messages that the page had not seen, or an answer that has gone on after
 *   an approval. Look at them, and try again. An edited text stays on the page, as a new message.
 * - `queue_full`: too many messages wait. Call `regenerate()` later.
 * - `too_large`: a message has over 1,000 KiB beside its files, a file is too large, or `body` has over 256 KiB.
 * - `answer_waiting`: `sendMessage()` had no message, and the answer waits for an approval or a tool's result.
 * - `too_old`: the message is not among the latest 4,000.
 */
export class ChatController<M extends UIMessage = UIMessage> {
  readonly #state: ChatState<UIMessage>
  readonly #generateId: () => string
  readonly #link: Link
  readonly #mirror: Mirror
  readonly #outbox: Outbox
  readonly #responses: Responses
  readonly #callbacks: Callbacks
  /** Sends requests one at a time, so that they reach the session in the order in which the user made them. */
  readonly #requests = new Serial()
  /** The objects of stored messages that were handed to the page. `setMessages` treats these objects as unchanged. */
  readonly #shown = new WeakSet<UIMessage>()
  readonly #waiters = new Set<() => void>()
  #follower: Follower | undefined
  #followers = 0
  #wasFollowed = false
  /** The requests whose outcome has not yet reached the page's copy of the chat. */
  readonly #unsettled = new Set<Promise<unknown>>()
  /**
   * The pending `regenerate` and `continue` requests. While one is pending, the page hides the messages that it will
   * replace: those numbered from `hidesFrom` to `last`.
   */
  #asking: { hidesFrom: number; last: number }[] = []
  /**
   * The messages that `setMessages` has just dropped from the end of the chat. They are only hidden so far, because UI
   * libraries edit a chat by calling `sendMessage` or `regenerate` next, in the same turn of the event loop. That
   * request then replaces them.
   */
  #omission: { cut: Cut; messages: UIMessage[] } | undefined
  /** The ids of the messages that `setMessages` has left out, while their removal is under way. */
  readonly #removing = new Set<string>()
  #stops = 0
  /** The request that the user has made while the chat showed an error, until its answer ends or is stopped. */
  #retry: { messageId: string | undefined; answered: Promise<void> } | undefined
  /** The error of a `regenerate` or `continue` whose answer may have begun all the same, and `#lastRun` before it. */
  #doubt: { error: unknown; run: string } | undefined
  #isResponding = false
  #error: Error | undefined
  /**
   * The list last assigned to the chat's messages. It is kept for comparisons, because some frameworks wrap the chat's
   * own list in proxies.
   */
  #lastMessages: UIMessage[] = []
  #lastQueue: UIMessage[] = []
  #wasLoaded = false
  #stored: { key: string; error: Error | undefined } | undefined

  constructor(chat: StockChat, client: Pick<Client, 'session'>, options: ChatControllerOptions<M> = {}) {
    const { pageSize = 20, loadFiles = true, dataPartSchemas, messageMetadataSchema } = options
    if (!(Number.isInteger(pageSize) && pageSize >= 1 && pageSize <= 1000))
      throw new RangeError('pageSize is a number of messages, from 1 to 1000')
    this.#state = (chat as unknown as { state: ChatState<UIMessage> }).state
    this.#generateId = chat.generateId
    this.#link = new Link(client, chat.id)
    const files = new FileCache(this.#link)
    const onchange = () => this.#update()
    this.#mirror = new Mirror(this.#link, files, {
      pageSize: pageSize + (pageSize % 2),
      loadFiles,
      dataPartSchemas,
      messageMetadataSchema,
      onchange,
    })
    this.#outbox = new Outbox(this.#link, this.#mirror, files)
    this.#responses = new Responses(this.#link, this.#mirror, files)
    this.#callbacks = new Callbacks(this.#mirror, options as Listeners<any>, error =>
      error ? this.#fail(error) : this.#update(),
    )
    this.#takeOver(chat)
  }

  /**
   * Whether the initial load of the chat's latest messages has finished, even if it found none. Stays false while the
   * cluster is unreachable.
   */
  get isLoaded(): boolean {
    return this.#mirror.isLoaded
  }

  /** Reports whether `loadOlder` would add messages. */
  get hasOlder(): boolean {
    return this.#mirror.hasOlder
  }

  /** The user messages, from all tabs, that are queued behind the current answer. */
  get queue(): M[] {
    return [
      ...this.#mirror.queue,
      ...this.#outbox.items.filter(item => item.isForQueue).map(item => item.message),
    ] as M[]
  }

  /** Returns the error text of the answer with this id, if it has failed. The answer need not be the last message. */
  errorOf = (id: string): string | undefined => {
    const transcript = this.#mirror.transcripts.findLast(({ entry }) => entry.id === id)
    return transcript && transcript === this.#mirror.last
      ? (this.#mirror.status.error ?? undefined)
      : transcript?.entry.error
  }

  /** Loads up to `pageSize` older messages, and adds them to the front of the chat. */
  loadOlder = async (): Promise<void> => {
    await this.#mirror.loadOlder()
    this.#follower?.loadFiles()
  }

  /**
   * Downloads the file that the placeholder `url` stands for, and resolves to its data URL. Any other URL is returned
   * unchanged.
   */
  loadFile = async (url: string): Promise<string> => {
    const value = await this.#mirror.loadFile(url)
    return typeof value !== 'string' ? url : value.startsWith('data:') ? toPassiveURL(value) : value
  }

  /**
   * Deletes the messages with these ids, whether they are stored, queued or still unsent. They disappear from all tabs
   * and from future prompts. Rejects if the session refuses the request, as when the app's `onRequest` hook throws.
   */
  removeMessages = async (ids: readonly string[]): Promise<void> => {
    const unsent = this.#outbox.items.filter(item => ids.includes(item.message.id))
    // An unsent edit has the same id as the stored message that it would replace. Remove only the edit.
    const stored = ids.filter(
      id => !unsent.some(item => item.message.id === id && (item.state === 'held' || item.replaces !== undefined)),
    )
    this.#outbox.discard(unsent)
    await this.#request(
      async () => this.#link.exists && stored.length > 0 && this.#link.session.call('remove', { ids: stored }),
    )
  }

  /**
   * Deletes all messages and files of the chat. Rejects if the session refuses the request. The error's `appCode` is
   * `chat_changed` if the chat has new messages that this page has not received yet.
   */
  clear = async (): Promise<void> => {
    this.#outbox.discard(this.#outbox.items)
    if (this.#unsettled.size > 0) await this.#settled()
    const seen = { ...this.#mirror.seen, queue: this.#mirror.queue.map(message => message.id) }
    await this.#request(async () => this.#link.exists && this.#link.session.call('clear', seen))
  }

  /** Loads the messages and keeps them up to date, until the returned function is called. That function does not stop a running answer. */
  follow(): () => void {
    this.#wasFollowed = true
    return this.#follow()
  }

  #follow(): () => void {
    let isEnded = false
    this.#followers++
    this.#startFollower()
    return () => {
      if (isEnded) return
      isEnded = true
      this.#followers--
      if (this.#followers > 0) return
      this.#follower!.end()
      this.#wakeWaiters()
    }
  }

  #startFollower(): void {
    if ((this.#follower && !this.#follower.isEnded) || this.#followers === 0) return
    this.#follower = new Follower(this.#link, this.#mirror, {
      ontransient: chunk => this.#callbacks.data(chunk),
      onerror: error => {
        // Drop the unsent messages, so that they are not sent as the next user who logs in.
        if (hasCode(error, 'logged_out')) this.#outbox.drop(this.#outbox.items)
        if (error) this.#fail(error)
        else this.#clearError()
      },
    })
  }

  #takeOver(chat: StockChat): void {
    const addToolOutput: Methods['addToolOutput'] = async ({ toolCallId, state, output, errorText, options }) => {
      const result = state === 'output-error' ? { errorText } : { output: throughJSON(output) ?? null }
      this.#respond(this.#callbacks.findCall(toolCallId), result, options)
    }
    const addToolApprovalResponse: Methods['addToolApprovalResponse'] = async ({ id, approved, reason, options }) => {
      this.#respond(
        this.#mirror.last?.calls.find(call => call.approvalId === id),
        { approved, reason },
        options,
      )
    }
    const regenerate: Methods['regenerate'] = options =>
      this.#unlessRetrying(options?.messageId, () => this.#regenerate(options))
    Object.assign(chat, {
      sendMessage: this.#sendMessage,
      regenerate,
      addToolOutput,
      addToolResult: addToolOutput,
      addToolApprovalResponse,
      stop: () => this.#stop(),
      clearError: () => this.#clearError(),
      // There is nothing to resume: the Follower reconnects to a running answer by itself.
      resumeStream: async () => {},
      experimental_removeQueuedMessage: (id: string) =>
        void (
          this.queue.some(message => message.id === id) &&
          this.removeMessages([id]).catch(error => this.#callbacks.error(error))
        ),
      experimental_sendQueuedMessageNow: (id: string) => this.#requests.run(() => {}).then(() => this.#stop(id)),
    })
    Object.defineProperty(chat, 'messages', {
      configurable: true,
      get: () => this.#state.messages,
      set: messages => this.#setMessages(messages),
    })
  }

  readonly #sendMessage: Methods['sendMessage'] = async (input, options) => {
    const body = bodyOf(options)
    if (input == null) return this.#unlessRetrying(undefined, () => this.#goOn(body))
    const { messageId, text, files, ...rest } = input as Record<string, any>
    const isShort = 'text' in input || 'files' in input
    const stops = this.#stops
    const cut = this.#omission?.cut
    this.#omission = undefined
    const fileParts = files == null || Array.isArray(files) ? (files ?? []) : await convertFileListToFileUIParts(files)
    if (stops !== this.#stops) return this.#update()
    const fields = isShort
      ? { metadata: rest.metadata, parts: [...fileParts, ...(text == null ? [] : [{ type: 'text', text }])] }
      : rest
    const message = throughJSON({
      ...fields,
      id: messageId ?? rest.id ?? this.#generateId(),
      role: rest.role ?? 'user',
    }) as UIMessage
    if (messageId != null && this.#unsettled.size > 0) await this.#settled()
    const item: Unsent = { message, body, ...this.#mirror.seen, state: 'held' }
    if (messageId != null) this.#prepareEdit(item)
    else Object.assign(item, cut)
    this.#outbox.items.push(item)
    return this.#send(item)
  }

  /** Turns `item` into an edit, which replaces the message with the same id and all later messages. */
  #prepareEdit(item: Unsent): void {
    const { id } = item.message
    const held = this.#outbox.items.filter(other => other.state === 'held')
    const index = held.findIndex(other => other.message.id === id)
    const entry = this.#mirror.transcripts.findLast(transcript => transcript.entry.id === id)?.entry
    if (index < 0 && entry?.role !== 'user')
      throw new RangeError(
        `the chat has no message of a user with the id ${id}; to change a queued one, remove it and send another`,
      )
    item.replaces = entry?.number
    // Remove the unsent messages that the edit replaces. Unlike `discard`, `drop` keeps their uploaded files, which the
    // edit may still use.
    this.#outbox.drop(entry ? held : held.slice(index))
  }

  async #send(item: Unsent): Promise<void> {
    const outbox = this.#outbox
    const earlier = outbox.items.slice(0, outbox.items.indexOf(item)).filter(other => other.state === 'held')
    const isForQueue = item.replaces === undefined && this.#isBusy
    const { signal } = (item.sending = new AbortController())
    for (const other of earlier) other.sending = undefined
    for (const other of [...earlier, item]) Object.assign(other, { state: 'sending', error: undefined, isForQueue })
    await this.#ask(
      async () => {
        try {
          return await outbox.send(item, earlier, signal, error => this.#callbacks.error(error))
        } catch (error) {
          for (const other of [...earlier, item]) Object.assign(other, { state: 'held', isForQueue: false })
          if (hasCode(error, 'chat_changed'))
            Object.assign(item, { replaces: undefined, message: { ...item.message, id: this.#generateId() } })
          if (signal.aborted) return undefined
          item.error = error as Error
          throw error
        }
      },
      isAccepted => {
        const isQueued = this.#mirror.queue.some(message => message.id === item.message.id)
        if (isAccepted) outbox.drop([...earlier, item])
        return !isQueued
      },
    )
  }

  /** Runs `ask`, unless it repeats a retry that is under way, as after a double click. Then it waits for that retry. */
  async #unlessRetrying(messageId: string | undefined, ask: () => Promise<void>): Promise<void> {
    if (!this.#state.error) {
      const retry = this.#isBusy && !this.#omission ? this.#retry : undefined
      return retry && retry.messageId === messageId ? retry.answered : ask()
    }
    const retry = { messageId, answered: ask() }
    this.#retry = retry
    try {
      await retry.answered
    } finally {
      if (this.#retry === retry) this.#retry = undefined
    }
  }

  readonly #regenerate: Methods['regenerate'] = async ({ messageId, ...options } = {}) => {
    const body = bodyOf(options)
    if (this.#omission) {
      // `setMessages` has just hidden the end of the chat. Regenerate from the last visible message by default, so that
      // the new answer replaces the hidden messages.
      messageId ??= this.#lastMessages.at(-1)?.id
      if (messageId == null) throw new RangeError('the chat has no message to answer')
      this.#omission = undefined
    }
    if (this.#unsettled.size > 0) await this.#settled()
    const unsent = this.#outbox.items.findLast(
      item => !item.isForQueue && (messageId ?? item.message.id) === item.message.id,
    )
    if (unsent) return this.#send(Object.assign(unsent, { body: body ?? unsent.body }))
    const { transcripts, last } = this.#mirror
    const entry = (messageId == null ? last : transcripts.findLast(transcript => transcript.entry.id === messageId))
      ?.entry
    if (!entry) throw new RangeError(`the chat has no message ${messageId ?? 'to answer'}`)
    this.#outbox.discard(this.#outbox.items.filter(item => item.state === 'held'))
    const input = { id: entry.id, ...this.#mirror.seen, body }
    return this.#askWithout(entry.role === 'assistant' ? entry.number : entry.number + 1, () =>
      this.#link.session.call('regenerate', input),
    )
  }

  /**
   * Implements `sendMessage()` without a message, which continues or regenerates the answer. Applications also call it
   * after a tool result or approval. That response is already being sent, so the method then only waits for the answer.
   */
  async #goOn(body: unknown): Promise<void> {
    if (this.#omission && this.#lastMessages.at(-1)?.role === 'user') return this.#regenerate({ body: body as object })
    if (!this.#settleOmission()) return
    if (this.#unsettled.size > 0) await this.#settled()
    const { last } = this.#mirror
    if (this.#isBusy || this.#responses.next) return this.#untilAnswered(last?.entry.number)
    if (this.#outbox.items.length > 0 || last?.entry.role !== 'assistant')
      return this.#regenerate({ body: body as object })
    return this.#askWithout(Infinity, () =>
      this.#link.session.call('continue', { id: last.entry.id, seen: last.length, body }),
    )
  }

  /**
   * Runs `request`, which asks the session for an answer and resolves to its message number, and waits for that answer
   * to end. While the request is pending, the page hides the messages to be replaced: those from the number `hidesFrom`
   * on.
   */
  async #askWithout(hidesFrom: number, request: () => Promise<number>): Promise<void> {
    const asking = { hidesFrom, last: this.#mirror.last!.entry.number }
    this.#asking.push(asking)
    const run = this.#lastRun
    const hasFailed = this.#mirror.status.error !== null
    const send = () =>
      request().catch(error => {
        // A retry gets `chat_changed` if an earlier one has arrived, of which the page does not know yet.
        if (mayHaveArrived(error) || (hasFailed && hasCode(error, 'chat_changed'))) this.#doubt = { error, run }
        throw error
      })
    await this.#ask(send, () => {
      this.#asking = this.#asking.filter(other => other !== asking)
      return true
    })
  }

  /**
   * Runs `request`, which resolves to the message number of an answer, and waits until that answer has ended. `settle`
   * is called once the page's copy of the chat reflects the request's outcome, and returns false to skip the wait.
   */
  async #ask(request: () => Promise<number | undefined>, settle: (isAccepted: boolean) => boolean): Promise<void> {
    const release = this.#wasFollowed ? undefined : this.#follow()
    let waits = false
    const number = await this.#request(request, result => {
      waits = settle(result !== undefined)
    }).catch(error => void this.#fail(error))
    if (waits && number !== undefined) await this.#untilAnswered(number)
    release?.()
  }

  /**
   * Runs `request` after all earlier requests, and refreshes the page's copy of the chat. `settle` gets the result, or
   * undefined after a failure.
   */
  #request<T>(request: () => Promise<T>, settle?: (result: T | undefined) => void): Promise<T> {
    this.#clearError()
    // Resume listening for the chat's changes if a loss of access has stopped that. The user may have regained access.
    this.#startFollower()
    const outcome = this.#requests.run(request).then(
      async result => {
        this.#follower?.wake()
        await this.#refresh()
        settle?.(result)
        this.#update()
        return result
      },
      error => {
        settle?.(undefined)
        throw error
      },
    )
    return this.#track(outcome)
  }

  async #refresh(): Promise<void> {
    await (this.#follower?.isEnded === false ? this.#follower.refresh() : this.#mirror.refresh().catch(() => {}))
  }

  #track<T>(request: Promise<T>): Promise<T> {
    this.#unsettled.add(request)
    return request.finally(() => this.#unsettled.delete(request))
  }

  /**
   * Waits until the messages reflect all of the page's earlier requests. Callers expect that, because without Baton the
   * AI SDK applies changes at once.
   */
  async #settled(): Promise<void> {
    while (this.#unsettled.size > 0) await Promise.allSettled(this.#unsettled)
  }

  async #untilAnswered(number: number | undefined): Promise<void> {
    while (
      this.#follower &&
      !this.#follower.isEnded &&
      this.#mirror.last?.entry.number === number &&
      this.#isAnswering
    ) {
      await new Promise<void>(resolve => this.#waiters.add(resolve))
    }
  }

  async #stop(next?: string): Promise<void> {
    const { last, status } = this.#mirror
    const stop = (number: number | undefined) =>
      this.#link.session.call('stop', { number, next }).catch(error => {
        if (!hasCode(error, ...fullCodes)) throw error
        return this.#link.session.call('stop', { number, isFull: true })
      })
    const report = (error: Error) => this.#callbacks.error(error)
    this.#stops++
    this.#retry = undefined
    if (status.running && !this.#isAsking) {
      // Send the stop request directly. In the queue `#requests`, it could have to wait for another message's file
      // upload.
      await this.#track(stop(last!.entry.number).then(() => this.#refresh())).catch(report)
    } else if (this.#isBusy || this.#mirror.queue.length > 0) {
      for (const item of this.#outbox.items) if (!item.isForQueue) item.sending?.abort()
      await this.#request(async () => this.#link.exists && stop(undefined)).catch(report)
    }
  }

  #respond(
    call: OpenCall | undefined,
    fields: Omit<ToolResponse, 'toolCallId'>,
    options: ChatRequestOptions | undefined,
  ): void {
    const body = bodyOf(options)
    if (!call) return
    this.#responses.add(call, { toolCallId: call.id, ...fields }, body)
    this.#clearError()
  }

  /**
   * Sends the pending tool results and approvals. Retries for as long as the session is unreachable, because only this
   * page has those results.
   */
  async #sendResponses(): Promise<void> {
    this.#isResponding = true
    for (let pending; (pending = this.#responses.next);) {
      try {
        await this.#responses.send(pending)
        await this.#refresh()
        this.#responses.drop(pending)
      } catch (error) {
        if (isAway(error) && this.#follower?.isEnded === false) {
          await sleep(retryMs)
          continue
        }
        if (this.#responses.fail(pending, error as Error)) this.#callbacks.error(error as Error)
        else this.#fail(error as Error)
      }
    }
    this.#isResponding = false
    this.#update()
  }

  /**
   * Implements `setMessages` by comparing `messages` with the stored ones. A page may remove one message, cut off the
   * end of the chat in order to replace it, and append user messages. Any other change throws a TypeError.
   */
  #setMessages(messages: readonly UIMessage[]): void {
    this.#omission = undefined
    const isUnchanged = (message: UIMessage, original: UIMessage) =>
      this.#shown.has(message) ||
      isEquivalent(message, this.#lastMessages.find(({ id }) => id === original.id) ?? original)
    const change = findChange(this.#storedMessages(), messages, isUnchanged)
    if (!change) {
      const error = cannotSetMessages()
      // Also show the error in the chat, because UI libraries swallow the exception.
      this.#fail(error)
      throw error
    }
    const { omitted, isCut, added } = change
    const cut = isCut ? this.#cutFrom(omitted[0]!) : this.#heldCut()
    const [first] = this.#hold(added)
    if (cut && first) {
      Object.assign(first, cut)
    } else if (cut) {
      this.#omission = { cut, messages: isCut ? omitted : [] }
      setTimeout(() => this.#settleOmission())
    }
    if (!isCut) this.#removeOmitted(omitted, this.#mirror.seen)
    this.#update()
  }

  #cutFrom({ id }: UIMessage): Cut {
    const { entry } = this.#mirror.transcripts.findLast(({ entry }) => entry.id === id)!
    return { ...this.#mirror.seen, replaces: entry.number }
  }

  /**
   * If the user has edited a message, and that edit is waiting to be sent, returns the range of stored messages that it
   * would replace. Otherwise returns undefined.
   */
  #heldCut(): Cut | undefined {
    const edit = this.#outbox.items.find(item => item.state === 'held' && item.replaces !== undefined)
    return edit && { last: edit.last, seen: edit.seen, replaces: edit.replaces! }
  }

  /**
   * Puts `messages` into the outbox, to be sent along with the user's next message, in place of those that were waiting
   * there. Skips messages that are already being sent. Returns the new outbox entries.
   */
  #hold(messages: readonly UIMessage[]): Unsent[] {
    const outbox = this.#outbox
    const former = outbox.items.filter(item => item.state === 'held')
    outbox.discard(former.filter(item => !messages.some(({ id }) => id === item.message.id)))
    outbox.drop(former)
    const held = messages
      .filter(({ id }) => !outbox.items.some(item => item.message.id === id))
      .map((message): Unsent => ({
        body: undefined,
        ...this.#mirror.seen,
        state: 'held',
        ...former.find(item => item.message.id === message.id),
        message: throughJSON(message),
        replaces: undefined,
      }))
    outbox.items.push(...held)
    return held
  }

  /**
   * Handles messages that `setMessages` dropped from the end of the chat, when no `sendMessage` or `regenerate` has
   * followed to replace them. A single message is deleted. Several messages are shown again instead, because the
   * caller's list may just have been out of date. Returns false in that case only.
   */
  #settleOmission(): boolean {
    if (!this.#omission) return true
    const { cut, messages } = this.#omission
    this.#omission = undefined
    if (messages.length <= 1) this.#removeOmitted(messages, cut)
    else if (!isStoppedQuestion(messages)) this.#fail(cannotSetMessages())
    this.#update()
    return messages.length <= 1
  }

  #removeOmitted(messages: readonly UIMessage[], { last, seen }: Seen): void {
    const ids = messages.map(message => message.id)
    if (ids.length === 0) return
    for (const id of ids) this.#removing.add(id)
    this.#request(
      () => this.#link.session.call('remove', { ids, last, seen }),
      () => ids.forEach(id => this.#removing.delete(id)),
    ).catch(error => this.#fail(error))
  }

  /** Whether the last answer is being written, or is about to continue with this page's tool results or approvals. */
  get #isAnswering(): boolean {
    return this.#mirror.status.running || this.#callbacks.isHandling || this.#responses.areComplete
  }

  get #isBusy(): boolean {
    return this.#isAnswering || this.#isAsking
  }

  get #isAsking(): boolean {
    return this.#asking.length > 0 || this.#outbox.items.some(item => item.state === 'sending' && !item.isForQueue)
  }

  /** A text that changes when the chat has another last message, or its last answer is continued or retried. */
  get #lastRun(): string {
    const { last } = this.#mirror
    return `${last?.entry.number}:${last?.items.findLastIndex(chunk => chunk.type === 'start')}`
  }

  #storedMessages(): UIMessage[] {
    const edits = this.#omission ? [...this.#outbox.items, this.#omission.cut] : this.#outbox.items
    const cuts = [...this.#asking, ...edits.map(({ replaces = Infinity, last }) => ({ hidesFrom: replaces, last }))]
    const isHidden = (number: number) => cuts.some(cut => cut.hidesFrom <= number && number <= cut.last)
    return this.#mirror.transcripts
      .filter(({ entry }) => !isHidden(entry.number) && !this.#removing.has(entry.id))
      .map(transcript => this.#responses.show(transcript))
  }

  #fail(error: Error): void {
    this.#error = error
    this.#update()
    this.#callbacks.error(error)
  }

  #clearError(): void {
    this.#error = undefined
    if (this.#stored) this.#stored.error = undefined
    this.#update()
  }

  /**
   * Returns the error of the last answer, or undefined if it has not failed or `clearError` has dismissed the error.
   * Repeated calls return the same Error object, so that the UI sees no change.
   */
  #storedError(): Error | undefined {
    const { last, status } = this.#mirror
    if (!last || (status.error === null && !last.foldError)) return undefined
    const key = this.#lastRun
    if (this.#stored?.key !== key) this.#stored = { key, error: last.foldError ?? new Error(status.error!) }
    return this.#stored.error
  }

  #status(): ChatStatus {
    const { last, status } = this.#mirror
    if (this.#isAsking || this.#responses.areComplete) return 'submitted'
    if (!status.running) return this.#callbacks.isHandling ? 'streaming' : 'ready'
    const newest = last!.items.findLast(chunk => chunk.type !== 'start-step' && chunk.type !== 'tool-execution-start')
    return newest.type === 'start' ? 'submitted' : 'streaming'
  }

  /** Recomputes the chat's messages, queue, error and status, and calls the page's callbacks. */
  #update(): void {
    const state = this.#state
    const failed = this.#outbox.items.find(item => item.error && item.error === this.#error)
    this.#outbox.reconcile()
    // Clear the error if the request that seemed to fail has reached the session after all.
    if (failed && !this.#outbox.items.includes(failed) && mayHaveArrived(failed.error)) this.#error = undefined
    if (this.#error && this.#doubt?.error === this.#error && this.#doubt.run !== this.#lastRun) this.#error = undefined
    const notify = this.#follower?.isEnded === false ? this.#callbacks.collect() : undefined
    const stored = this.#storedMessages()
    const messages = [...stored, ...this.#outbox.items.filter(item => !item.isForQueue).map(item => item.message)]
    const error = this.#error ?? this.#storedError()
    const status = error ? 'error' : this.#status()
    for (const message of stored) this.#shown.add(message)
    // A framework only renders again if the chat's own state changes. So assign a new list when `isLoaded` changes,
    // too.
    const hasChanged = !areSame(messages, this.#lastMessages) || this.isLoaded !== this.#wasLoaded
    this.#wasLoaded = this.isLoaded
    if (hasChanged) state.messages = this.#lastMessages = messages
    if (!areSame(this.queue, this.#lastQueue)) state.experimental_queuedMessages = this.#lastQueue = this.queue
    if (state.error !== error) state.error = error
    if (state.status !== status) state.status = status
    notify?.(messages)
    if (!this.#isResponding && this.#responses.next) void this.#sendResponses()
    this.#wakeWaiters()
  }

  #wakeWaiters(): void {
    for (const wake of this.#waiters) wake()
    this.#waiters.clear()
  }
}

const mayHaveArrived = (error: unknown) => isAway(error) || hasCode(error, 'deadline_exceeded')

const areSame = (a: readonly unknown[], b: readonly unknown[]) =>
  a.length === b.length && a.every((item, i) => item === b[i])

function cannotSetMessages(): TypeError {
  return new TypeError(
    'setMessages can only remove one stored message, or leave out the last ones just before sendMessage or regenerate: call clear or removeMessages of the Baton chat, or import messages in your back end',
  )
}

function bodyOf(options: ChatRequestOptions | undefined): unknown {
  if (options?.headers)
    throw new TypeError(
      'a chat of Baton makes no HTTP request: pass body instead of headers, and credentials to connect',
    )
  return throughJSON(options?.body)
}
