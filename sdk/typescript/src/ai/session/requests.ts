// The calls that pages make, and the one with which the app starts an answer. Each returns the number of the last message.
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
  resumeAnswer,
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

/** A user's request to a chat, as the app's hook gets it. `body` comes from the page, and is not validated. */
export type UserRequest =
  /** A new message, or one that replaces an earlier one. A large file has a placeholder as its URL. */
  | { type: 'send' | 'edit'; message: UIMessage; body: any }
  /**
   * A request without a new message: to write an answer again, to extend it, or to add an approval or a tool result to
   * it.
   */
  | { type: 'regenerate' | 'continue' | 'respond'; body: any }
  | { type: 'remove'; ids: string[] }
  | { type: 'clear' }

export type RequestHook = (tx: ChatTx, request: UserRequest) => unknown

/**
 * How much of the chat a page has: `last` is the number of its last message, and `seen` counts the items that it has of
 * that message.
 */
export interface Seen {
  last: number
  seen?: number | undefined
}

export interface SubmitInput extends Partial<Seen> {
  /** The user's message. If `last` is set, this is an edit, which replaces stored messages. */
  message: UIMessage & HasFiles
  /** The id of the first message that an edit replaces. The default is the id of `message`. */
  replaces?: string | undefined
  body?: unknown
  /** Whether the model should answer the message. The default is true. */
  needsAnswer?: boolean
  /**
   * True if the page still showed a running answer when the user sent the message. The message then waits in the queue
   * for open tool calls, instead of ending them.
   */
  waits?: boolean | undefined
}

/** The input of the call `startAnswer`. */
export interface StartInput {
  /** The text of a message with the role user, which the model answers. Without it, the model gets the chat as it is. */
  text?: string
  /**
   * The metadata of the message made from `text`. A page can use it to tell that message from those that its user
   * wrote.
   */
  metadata?: unknown
  /** The `body` and the `identity` that the chat's function gets. The default identity is that of the caller. */
  body?: unknown
  identity?: string
}

export interface RespondInput {
  /** The answer's id, and the number of its chunks that the page has. */
  id: string
  seen: number
  responses: (ToolResponse & HasFiles)[]
  body?: unknown
}

export interface StopInput {
  number?: number | undefined
  next?: string | undefined
  /**
   * Postpones storing the answer's final chunks, because the chat is full. The session cannot verify this claim, so the
   * answer must end either way.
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

  /** Adds a user's message, or queues it while an answer is running. It does nothing if the chat has that message. */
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
   * Starts an answer on behalf of the app. With `text`, the new message is queued behind a running answer or one that
   * waits for the user.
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

  /** Replaces an answer, or all that follows a user's message, by a new answer. */
  async regenerate(tx: ChatTx, { id, body, ...seen }: Seen & { id: string; body?: unknown }): Promise<number> {
    const target = await findSeen(tx, id, seen)
    const first = target.role === 'assistant' ? target : await findSuccessor(tx, target)
    if (first?.prev === 0) throw new AppError('bad_payload', 'no message precedes this answer')
    await this.ends.cancel(tx)
    if (first) await removeFrom(tx, first)
    await addAnswer(tx, tx.identity, checkBody(body))
    await sweep(tx)
    return this.#finish(tx, { type: 'regenerate', body })
  }

  /**
   * Lets the model extend the last answer. Does nothing unless `seen` is the answer's current number of chunks, so a
   * repeated request is harmless.
   */
  async continue(tx: ChatTx, { id, seen, body }: { id: string; seen: number; body?: unknown }): Promise<number> {
    // Refuse a string such as '5', which would find the same content as 5, but not equal `state.length`.
    if (!Number.isSafeInteger(seen)) throw new AppError('bad_payload', 'seen is the number of chunks that the page has')
    const { last } = tx.state
    const entry = await readLastAnswer(tx, id)
    const isWhole =
      (await tx.content.get(contentKey(last, seen))) && (await readContent(tx, last, seen)).items.length === 0
    if (tx.task('answer') || !isWhole) return last
    if (tx.state.length !== seen) {
      // The messages after this answer were removed, which has reset `state.length`.
      tx.state.length = seen
      tx.state.openCalls = []
    }
    await storeDeferredEnd(tx)
    if (tx.state.openCalls.some(isWaiting)) throw answerWaiting()
    await changeEntry(tx, last, { continued: (entry.continued ?? 0) + 1 })
    await resumeAnswer(tx, checkBody(body))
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
   * Removes messages from the history and from the queue. With `last`, throws `chat_changed` unless the page is up to
   * date.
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
   * Removes all messages. With `seen`, throws `chat_changed` if the history or the queue has messages that the page has
   * not seen.
   */
  async clear(tx: ChatTx, seen?: (Seen & { queue: string[] }) | null): Promise<number> {
    if (seen && !(hasSeenAll(tx, seen) && tx.state.queue.every(({ id }) => seen.queue?.includes(id))))
      throw chatChanged()
    await this.ends.cancel(tx)
    await removeAll(tx)
    return this.#finish(tx, { type: 'clear' })
  }

  /**
   * Completes a request: notifies pages, and runs the app's hook, which so sees the request's effects. If the hook
   * throws, the request is rolled back.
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
  // Only the URL of a file part may be a placeholder, so the app's hook sees all text.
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
 * Resolves to the entry of the message `id`. Throws `chat_changed` if the message is gone, or the page is not up to
 * date.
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

async function readLastAnswer(tx: ChatTx, id: string): Promise<Omit<Entry, 'number'>> {
  const entry = await tx.messages.get(tx.state.last)
  if (entry?.id !== id || entry.role !== 'assistant') throw new AppError('not_last', 'only the last answer can go on')
  return entry
}
