// Starts and ends answers. A chat runs at most one answer at a time, in the task `answer`.
import { generateId } from 'ai'
import { abandon, isWaiting } from '../calls.js'
import { type Chunk, type Entry, turnOf } from '../chunks.js'
import { addChunks, addMessage, changeEntry, readContent, readTail } from './history.js'
import { dequeue } from './queue.js'
import type { ChatTx, Submission } from './schema.js'
import { planSweep } from './sweep.js'

/**
 * Appends a user's message to the history, and starts the model's answer if `needsAnswer` is set. Must not be called
 * while an answer is running.
 */
export async function accept(tx: ChatTx, { message, identity, body, needsAnswer }: Submission): Promise<void> {
  await abandonCalls(tx)
  await addMessage(tx, message.id, 'user', message)
  if (needsAnswer) await addAnswer(tx, identity, body)
}

/** Starts an answer. It begins a turn, unless it regenerates the answer `replaced`. */
export async function addAnswer(tx: ChatTx, identity: string, body: unknown, replaced?: Entry): Promise<void> {
  const messageId = generateId()
  await addMessage(tx, messageId, 'assistant', { type: 'start', messageId })
  if (replaced) await changeEntry(tx, tx.state.last, { turn: turnOf(replaced) })
  startTask(tx, identity, body)
}

/**
 * Starts a new task that continues the last answer. A `start` chunk marks where that task's chunks begin. `body` is the
 * page's custom request data, for the function passed to `defineChat`.
 */
export async function resumeAnswer(tx: ChatTx, body: unknown, isRetry?: true): Promise<void> {
  await addChunks(tx, [{ type: 'start', isRetry }])
  tx.state.resumedAt = tx.state.length
  startTask(tx, tx.identity, body)
}

/** Reports whether a message is an answer for which pages show an error: it has failed, or has no end. */
export async function hasFailed(tx: ChatTx, { number, role, error }: Entry): Promise<boolean> {
  if (number !== tx.state.last) return error !== undefined
  if (role !== 'assistant' || tx.task('answer') || tx.state.length === 0) return false
  return tx.state.error !== null || !['finish', 'part'].includes((await readLastChunk(tx))!.type)
}

/** Resumes the last answer, which has failed, as after a crash. So its tool calls keep their results and keys. */
export async function retryAnswer(tx: ChatTx, entry: Entry, body: unknown): Promise<void> {
  if (tx.state.error === null) await storeDeferredEnd(tx) // a tool that was stopped must not run again
  const end = await readLastChunk(tx)
  if (end?.type === 'finish' && end.undo) await addChunks(tx, [end.undo])
  await changeEntry(tx, entry.number, { continued: (entry.continued ?? 0) + 1 })
  await resumeAnswer(tx, body ?? tx.state.body, true)
}

/** Reports whether a message is an answer whose retry is running. */
export async function isBeingRetried(tx: ChatTx, { number }: Entry): Promise<boolean> {
  const { last, resumedAt } = tx.state
  if (number !== last || resumedAt === 0 || !tx.task('answer')) return false
  const start: Chunk | undefined = (await readContent(tx, last, resumedAt - 1)).items[0]
  return start?.type === 'start' && start.isRetry === true
}

async function readLastChunk(tx: ChatTx): Promise<Chunk | undefined> {
  return (await readContent(tx, tx.state.last, tx.state.length - 1)).items[0]
}

function startTask(tx: ChatTx, identity: string, body: unknown): void {
  tx.state.asker = identity
  tx.state.body = body ?? null
  tx.state.error = null
  tx.startTask('answer', identity)
}

/** Ends the open tool calls of the last answer with an error or a denial. The answer must not be running. */
export async function abandonCalls(tx: ChatTx): Promise<void> {
  const results = abandon(tx.state.openCalls)
  if (results.length > 0) await addChunks(tx, [...results, { type: 'finish' }])
}

/** Records that the answer's task has ended. `error` is the error text, or null after success. */
export async function endAnswer(tx: ChatTx, error: string | null): Promise<void> {
  if (error !== null || (await readLastChunk(tx))?.type !== 'finish')
    await cutAnswer(tx, { type: 'finish', finishReason: error === null ? undefined : 'error' })
  tx.state.error = error
}

/**
 * Marks the last answer as ended in the session's state, without storing its `finish` chunk, because the chat may have
 * reached its storage limit. `storeDeferredEnd` stores that chunk later.
 */
export function deferEnd({ state }: ChatTx): void {
  state.unstoredEndAt = `${state.last}:${state.length}`
}

/**
 * If the last answer ended without its final chunks, as when the chat's storage was full, stores them now: errors for
 * its open tool calls, and a `finish` chunk. Call this function before anything that continues the answer.
 */
export async function storeDeferredEnd(tx: ChatTx): Promise<void> {
  const { state } = tx
  if (state.unstoredEndAt !== `${state.last}:${state.length}`) return
  state.unstoredEndAt = ''
  await addChunks(tx, [...abandon(state.openCalls), { type: 'finish', isAbort: true }])
}

/**
 * Ends an interrupted answer: stores the chunks that its task has emitted but not saved, and then `finish`. All open
 * tool calls are ended, because a page could otherwise forge results for the app's tools.
 */
export async function cutAnswer(tx: ChatTx, finish: Extract<Chunk, { type: 'finish' }>): Promise<void> {
  await addChunks(tx, await readTail(tx.output('answer'), tx.state.length))
  const { length: to, openCalls: open } = tx.state
  if (finish.finishReason === 'error') finish = { ...finish, undo: { type: 'reset-step', to, open } }
  await addChunks(tx, [...abandon(open), finish])
}

/** Moves messages from the queue to the history, until one of them is being answered. */
export async function serveQueue(tx: ChatTx): Promise<void> {
  if (tx.state.queue.length === 0) return
  for (let next; !tx.task('answer') && (next = await dequeue(tx));) await accept(tx, next)
  await planSweep(tx)
}

/** Starts answering the queued messages, unless the last answer waits for an approval or a tool result from a page. */
export async function serveQueueUnlessWaiting(tx: ChatTx): Promise<void> {
  if (!tx.state.openCalls.some(isWaiting)) await serveQueue(tx)
}
