// The handlers of the requests that change a chat, such as sending a message or stopping an answer. Most return the
// number of the chat's last message.
import { generateId, isDeepEqualData, safeValidateUIMessages, type UIMessage } from 'ai'
import { AppError } from '../../index.js'
import { chunkForResponse, isWaiting, type ToolResponse } from '../calls.js'
import type { Chunk, Entry } from '../chunks.js'
import { bytesOf, filesOf, type HasFiles, isAllowedURL, isPlaceholder, itemBytesMax, placeholderOf } from '../files.js'
import {
  abandonCalls,
  accept,
  addAnswer,
  cutAnswer,
  deferEnd,
  hasFailed,
  isBeingRetried,
  resumeAnswer,
  retryAnswer,
  serveQueue,
  serveQueueUnlessWaiting,
  storeDeferredEnd,
} from './answers.js'
import type { Ends } from './ends.js'
import { checkFileRefs } from './files.js'
import { addChunks, changeEntry, contentKey, readContent, readEntries } from './history.js'
import { enqueue, isQueued, unqueue } from './queue.js'
import { findEntry, removeAll, removeFrom, removeMessages, searchBack } from './removal.js'
import type { ChatTx } from './schema.js'
import { planSweep, sweep } from './sweep.js'

/**
 * A user's request to a chat, as passed to the `onRequest` hook of `defineChat`. `body` is custom data from the page,
 * such as the option `body` of `sendMessage`, and is not validated.
 */
export type UserRequest =
  /**
   * The user sends a new message, or edits an earlier one. In `message`, the URL of a large attachment is a placeholder
   * (`baton-file:ID`) instead of the data.
   */
  | { type: 'send' | 'edit'; message: UIMessage; body: any }
  /**
   * A request without a new message: to write an answer again, to extend it, or to add an approval or a tool result to
   * it.
   */
  | { type: 'regenerate' | 'continue' | 'respond'; body: any }
  | { type: 'remove'; ids: string[] }
  | { type: 'clear' | 'destroy' }

export type RequestHook = (tx: ChatTx, request: UserRequest) => unknown

/**
 * How much of the chat a page has received, so that the session can refuse changes from an outdated page. `last` is the
 * number of the page's last message, and `seen` is how many chunks of that message the page has.
 */
export interface Seen {
  last: number
  seen?: number | undefined
}

export interface SubmitInput extends Partial<Seen> {
  /**
   * The user's message. It is appended to the chat, unless the input also has `last`, the number of the last message
   * that the page has seen. That field marks the request as an edit, which replaces a stored message and all later
   * ones.
   */
  message: UIMessage & HasFiles
  /** The id of the first message that an edit replaces. The default is the id of `message`. */
  replaces?: string | undefined
  body?: unknown
  /** Whether the model should answer the message. The default is true. */
  needsAnswer?: boolean
  /**
   * True if the page still showed a running answer when the user sent the message. If that answer now waits for a tool
   * approval or result, the message stays queued behind it. Without this flag, the message would cancel those tool
   * calls.
   */
  waits?: boolean | undefined
}

/**
 * The input of the call `startAnswer`, with which a back end, a message or `ChatRequest.call` makes the model answer.
 * The chat must exist, unless the caller passes `{ open: true }`. Without `text` the call cannot wait in the queue, so
 * it may fail with `answer_running` or `answer_waiting`.
 */
export interface StartInput {
  /** Text to append to the chat as a user message, which the model then answers. If omitted, the model answers the existing history. */
  text?: string
  /**
   * The metadata of the message made from `text`. A page can use it to tell that message from those that its user
   * wrote.
   */
  metadata?: unknown
  /**
   * `body` (any custom data) and `identity` (the user to answer for) are passed to the function given to `defineChat`,
   * in its second argument. `identity` defaults to the caller's.
   */
  body?: unknown
  identity?: string
}

export interface RespondInput {
  /** `id` is the message id of the answer that made the tool calls. `seen` is how many of its chunks the page has received. */
  id: string
  seen: number
  responses: (ToolResponse & HasFiles)[]
  body?: unknown
}

export interface StopInput {
  number?: number | undefined
  next?: string | undefined
  /**
   * Set by a page whose first stop request failed because the chat's storage is full. The answer is then stopped
   * without storing its final chunks. A false claim gains nothing: the answer and its open tool calls still end.
   */
  isFull?: boolean
}

const bodyBytesMax = 256 << 10
const removedIdsMax = 1000
/** How many of the latest messages are searched to detect a message that is sent twice. */
const repeatSearchMax = 100

export class Requests {
  constructor(
    private readonly hook: RequestHook | undefined,
    private readonly ends: Ends,
  ) {}

  /**
   * Adds a user's message, or queues it while an answer is running. Sending the same message again has no effect.
   * Resolves to the number of the chat's last message.
   */
  async submit(tx: ChatTx, input: SubmitInput): Promise<number> {
    const { message, body, last, seen, replaces, needsAnswer = true, waits } = input
    await checkMessage(message)
    const submission = { message, identity: tx.identity, body: checkBody(body), needsAnswer }
    if (last !== undefined) {
      const first = await findSeen(tx, replaces ?? message.id, { last, seen })
      await this.ends.cancel(tx)
      await removeFrom(tx, first)
      if (first.id !== message.id && (await hasMessage(tx, message))) throw duplicateId()
      await accept(tx, submission)
      await sweep(tx)
    } else if (await hasMessage(tx, message)) {
      return tx.state.last
    } else if (tx.task('answer') || tx.state.queue.length > 0 || waits) {
      await enqueue(tx, submission)
      await (waits ? serveQueueUnlessWaiting(tx) : serveQueue(tx))
    } else {
      await accept(tx, submission)
      await planSweep(tx)
    }
    return this.#finish(tx, { type: last === undefined ? 'send' : 'edit', message, body })
  }

  /**
   * Starts an answer at the request of server code. With `input.text`, a user message is added first, and is queued if
   * the last answer is still running or waits for a tool response. Without `input.text`, the call fails in those two
   * cases.
   */
  async startAnswer(tx: ChatTx, input?: StartInput | null): Promise<number> {
    const { text, metadata, body, identity = tx.identity } = input ?? {}
    if (typeof identity !== 'string') throw new AppError('bad_payload', 'identity is the name of a user')
    if (text !== undefined) {
      const message: UIMessage = { id: generateId(), role: 'user', metadata, parts: [{ type: 'text', text }] }
      await checkMessage(message)
      await enqueue(tx, { message, identity, body: checkBody(body), needsAnswer: true })
      await serveQueueUnlessWaiting(tx)
    } else {
      if (tx.task('answer')) throw answerRunning()
      await storeDeferredEnd(tx)
      if (tx.state.openCalls.some(isWaiting)) throw answerWaiting()
      await abandonCalls(tx)
      await addAnswer(tx, identity, checkBody(body))
    }
    tx.push('changed')
    return tx.state.last
  }

  /**
   * Generates an answer again. If `id` names an answer, that answer and all later messages are replaced. If it names a
   * user message, all messages after it are replaced. `seen` tells how much of the chat the page has, and the call
   * fails if that is out of date. An answer that has failed is not replaced, but retried, and a running retry goes on.
   */
  async regenerate(tx: ChatTx, { id, body, ...seen }: Seen & { id: string; body?: unknown }): Promise<number> {
    const target = await findSeen(tx, id, seen)
    const first = target.role === 'assistant' ? target : await findSuccessor(tx, target)
    if (first?.prev === 0) throw new AppError('bad_payload', 'no message precedes this answer')
    if (first && (await isBeingRetried(tx, first))) return tx.state.last
    const isRetry = first && (await hasFailed(tx, first))
    const removed = isRetry ? await findSuccessor(tx, first) : first
    await this.ends.cancel(tx)
    if (removed) await removeFrom(tx, removed)
    if (isRetry) await retryAnswer(tx, first, checkBody(body))
    else await addAnswer(tx, tx.identity, checkBody(body), first?.role === 'assistant' ? first : undefined)
    await sweep(tx)
    return this.#finish(tx, { type: 'regenerate', body })
  }

  /**
   * Lets the model extend the last answer, or retries it if it has failed. Does nothing unless `seen` is the answer's
   * current number of chunks, so a repeated request is harmless.
   */
  async continue(tx: ChatTx, { id, seen, body }: { id: string; seen: number; body?: unknown }): Promise<number> {
    // `seen` must have the type number. A string such as '5' would work in the storage key below, but fail the
    // comparison with `state.length`, and so wrongly clear the open tool calls.
    if (!Number.isSafeInteger(seen)) throw new AppError('bad_payload', 'seen is the number of chunks that the page has')
    const { last } = tx.state
    const entry = await readLastAnswer(tx, id)
    const isWhole =
      (await tx.content.get(contentKey(last, seen))) && (await readContent(tx, last, seen)).items.length === 0
    if (tx.task('answer') || !isWhole) return last
    if (tx.state.length !== seen) {
      // `state.length`, the last message's number of chunks, was reset when the messages after this answer were
      // removed. Restore it from `seen`, which was checked against the stored chunks above.
      tx.state.length = seen
      tx.state.openCalls = []
    }
    if (await hasFailed(tx, entry)) {
      await retryAnswer(tx, entry, checkBody(body))
    } else {
      await storeDeferredEnd(tx)
      if (tx.state.openCalls.some(isWaiting)) throw answerWaiting()
      await changeEntry(tx, last, { continued: (entry.continued ?? 0) + 1 })
      await resumeAnswer(tx, checkBody(body))
    }
    return this.#finish(tx, { type: 'continue', body })
  }

  /**
   * Adds tool approvals and results to the last answer, which continues once no tool call is waiting. Only the first
   * response to each call counts.
   */
  async respond(tx: ChatTx, { id, seen, responses, body }: RespondInput): Promise<number> {
    const { last, length } = tx.state
    await readLastAnswer(tx, id)
    if (tx.task('answer')) return last
    await storeDeferredEnd(tx)
    // Skip tool calls that the page has not seen, because they may reuse the id of the call that the page responds to.
    const chunks = tx.state.openCalls
      .filter(call => call.at < seen)
      .flatMap((call): Chunk[] => {
        const response = Array.isArray(responses)
          ? responses.find(response => response?.toolCallId === call.id)
          : undefined
        const chunk = response && chunkForResponse(call, response)
        if (!chunk) return []
        checkFileRefs(response)
        return [{ ...chunk, batonFiles: response.batonFiles }]
      })
    if (chunks.length === 0 && seen < length) return last
    if (chunks.length === 0) throw new AppError('not_waiting', 'the answer waits for none of these responses')
    await addChunks(tx, chunks)
    if (body !== undefined) tx.state.body = checkBody(body)
    if (tx.state.openCalls.some(isWaiting)) await addChunks(tx, [{ type: 'finish' }])
    else await resumeAnswer(tx, tx.state.body)
    return this.#finish(tx, { type: 'respond', body })
  }

  /**
   * Stops the running answer, and continues with the queue. Does nothing if `input.number` is set and is not the last
   * message. `input.next` is the id of the queued message to take first.
   */
  async stop(tx: ChatTx, input?: StopInput | null): Promise<number> {
    const { last, queue } = tx.state
    if ((input?.number ?? last) !== last) return last
    tx.push('changed')
    if (input?.isFull) {
      if (!tx.cancelTask('answer')) return last
      deferEnd(tx)
      await this.ends.reportLater(tx, 'stopped')
      return last
    }
    tx.state.queue = [
      ...queue.filter(item => item.id === input?.next),
      ...queue.filter(item => item.id !== input?.next),
    ]
    if (await this.ends.cancel(tx)) await cutAnswer(tx, { type: 'finish', isAbort: true })
    if (queue.length > 0) await abandonCalls(tx)
    await serveQueue(tx)
    return tx.state.last
  }

  /**
   * Removes the messages with these `ids` from the history and the queue. The optional `last` and `seen` are the number
   * of the page's last message, and how many chunks of it the page has. If they are out of date, the call throws
   * `chat_changed`.
   */
  async remove(tx: ChatTx, { ids, last, seen }: Partial<Seen> & { ids: string[] }): Promise<number> {
    if (!Array.isArray(ids) || ids.length > removedIdsMax)
      throw new AppError('bad_payload', `ids is a list of up to ${removedIdsMax} ids of messages`)
    if (last !== undefined && !hasSeenAll(tx, { last, seen })) throw chatChanged()
    const stored = new Set(ids.filter(id => !isQueued(tx, id)))
    const lastEntry = await tx.messages.get(tx.state.last)
    if (lastEntry && stored.has(lastEntry.id)) await this.ends.cancel(tx)
    for (const id of new Set(ids.filter(id => isQueued(tx, id)))) await unqueue(tx, id)
    tx.state.removals++
    await removeMessages(tx, stored)
    await serveQueueUnlessWaiting(tx)
    await sweep(tx)
    return this.#finish(tx, { type: 'remove', ids })
  }

  /**
   * Removes all messages. The optional `seen` describes what the page has received. If it is given, the call throws
   * `chat_changed` if the history or the queue has messages that the page has not seen.
   */
  async clear(tx: ChatTx, seen?: (Seen & { queue: string[] }) | null): Promise<number> {
    if (seen && !(hasSeenAll(tx, seen) && tx.state.queue.every(({ id }) => seen.queue?.includes(id))))
      throw chatChanged()
    await this.ends.cancel(tx)
    await removeAll(tx)
    return this.#finish(tx, { type: 'clear' })
  }

  /** Deletes the chat, after `onAnswerEnd` has run for all its answers. */
  async destroy(tx: ChatTx): Promise<void> {
    for (const key of Object.keys(tx.state.postponedEnds)) await this.ends.reportPostponed(tx, key)
    await this.ends.cancel(tx)
    await this.hook?.(tx, { type: 'destroy' })
    tx.destroy()
  }

  /**
   * Completes a request: notifies pages of the change, and runs the app's `onRequest` hook, which sees the changed
   * chat. If the hook throws, the request is rolled back. Resolves to the number of the chat's last message.
   */
  async #finish(tx: ChatTx, request: UserRequest): Promise<number> {
    tx.push('changed')
    await this.hook?.(tx, request)
    return tx.state.last
  }
}

export function answerRunning(): AppError {
  return new AppError('answer_running', 'the last message is still being answered: wait, or stop the answer')
}

function answerWaiting(): AppError {
  return new AppError('answer_waiting', 'the answer waits for an approval or a result: give it, or send a message')
}

export function checkId(id: unknown): void {
  if (typeof id !== 'string' || !/^[^\p{Surrogate}]{1,256}$/u.test(id))
    throw invalidMessage('it needs an id of up to 256 characters')
}

function invalidMessage(why: string): AppError {
  return new AppError('bad_payload', `invalid message: ${why}`)
}

async function checkMessage(message: UIMessage & HasFiles): Promise<void> {
  if (message?.role !== 'user') throw invalidMessage('a page can only send messages with the role user')
  checkId(message.id)
  checkFileRefs(message)
  if (!(await safeValidateUIMessages({ messages: [message] })).success)
    throw invalidMessage('its parts are not those of a UIMessage')
  if (bytesOf(message) > itemBytesMax)
    throw new AppError('too_large', `a message has at most ${itemBytesMax} bytes beside its files`)
  const urls = message.parts.flatMap(part => (part.type === 'file' && !part.providerReference ? part.url : []))
  if (!urls.every(url => isAllowedURL(url) && URL.canParse(url)))
    throw invalidMessage('a file needs a data URL, or an absolute URL that the app can read')
  if (urls.some(url => isPlaceholder(url) && !filesOf(message).some(ref => placeholderOf(ref) === url))) {
    throw invalidMessage('it has the placeholder of a file that is not in this chat: pass the result of loadFile')
  }
  // Allow file placeholders only as the URLs of file parts. Otherwise a user could hide text in a file, where the model
  // would read it but the app's `onRequest` hook would not.
  const text = JSON.stringify(message)
  const isOnlyURL = (placeholder: string) =>
    text.split(placeholder).length - 1 === urls.filter(url => url === placeholder).length
  if (!filesOf(message).every(ref => ref.prefix && !ref.isJSON && isOnlyURL(placeholderOf(ref))))
    throw invalidMessage('only its file parts may have files')
}

function checkBody(body: unknown): unknown {
  if (bytesOf(body ?? null) > bodyBytesMax) throw new AppError('too_large', `a body has at most ${bodyBytesMax} bytes`)
  return body ?? null
}

/** Reports whether a message was accepted before, as when the response to its request was lost. */
async function hasMessage(tx: ChatTx, message: UIMessage): Promise<boolean> {
  const entry = (await readEntries(tx, tx.state.last, repeatSearchMax)).find(({ id }) => id === message.id)
  const stored = entry
    ? (await tx.content.get(contentKey(entry.number, 1)))?.[0]
    : (await tx.queued.get(message.id))?.message
  if (stored && !isDeepEqualData(stored, message)) throw duplicateId()
  return stored !== undefined
}

function duplicateId(): AppError {
  return new AppError(
    'duplicate_id',
    'another message has this id: give each message its own, or pass messageId to edit one',
  )
}

function hasSeenAll({ state }: ChatTx, { last, seen = Infinity }: Seen): boolean {
  return last === state.last && seen >= state.resumedAt
}

function chatChanged(): AppError {
  return new AppError(
    'chat_changed',
    'the chat has changed meanwhile, so nothing was removed: look at it, and try again',
  )
}

/**
 * Resolves to the metadata of the message `id`. Throws `chat_changed` if the message is gone, or if `seen`, which tells
 * how much of the chat the page has received, is out of date.
 */
async function findSeen(tx: ChatTx, id: string, seen: Seen): Promise<Entry> {
  const entry = hasSeenAll(tx, seen) ? await findEntry(tx, id) : undefined
  if (!entry) throw chatChanged()
  return entry
}

async function findSuccessor(tx: ChatTx, entry: Entry): Promise<Entry | undefined> {
  if (entry.number === tx.state.last) return undefined
  for await (const later of searchBack(tx)) if (later.prev === entry.number) return later
}

async function readLastAnswer(tx: ChatTx, id: string): Promise<Entry> {
  const entry = await tx.messages.get(tx.state.last)
  if (entry?.id !== id || entry.role !== 'assistant') throw new AppError('not_last', 'only the last answer can go on')
  return { ...entry, number: tx.state.last }
}
