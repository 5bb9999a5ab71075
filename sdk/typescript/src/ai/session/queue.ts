// The messages that wait while an answer is being written.
import { hasLostAccess, markAccess } from '../../adapter.js'
import { AppError } from '../../index.js'
import { bytesOf } from '../files.js'
import { attachFiles, releaseFiles } from './files.js'
import type { ChatTx, Submission } from './schema.js'

/**
 * The limits of the queue, in total and for each user. They are low enough that one handler can move the whole queue
 * into the history.
 */
const messagesMax = 32
const bytesMax = 2 << 20
const userMessagesMax = 8
const userBytesMax = 1 << 20

export async function enqueue(tx: ChatTx, submission: Submission): Promise<void> {
  const { message, identity } = submission
  const queue = [...tx.state.queue, { id: message.id, identity, bytes: bytesOf(submission) }]
  const fits = (waiting: typeof queue, count: number, bytes: number) =>
    waiting.length <= count && waiting.reduce((sum, item) => sum + item.bytes, 0) <= bytes
  if (
    !fits(queue, messagesMax, bytesMax) ||
    !fits(
      queue.filter(item => item.identity === identity),
      userMessagesMax,
      userBytesMax,
    )
  ) {
    throw new AppError('queue_full', 'too many messages wait for their answers: send this one again later')
  }
  await attachFiles(tx, [message], message.id)
  // Record the sender's current access, so that `dequeue` can drop the message if that access is revoked meanwhile.
  // `tx.member` is unset for a call from a back end, which needs no such check.
  tx.queued.set(message.id, { ...submission, access: tx.member && (await markAccess(tx, identity)) })
  tx.state.queue = queue
}

/**
 * Removes a message from the queue, and returns it. Its files will be deleted unless the caller adds the message to the
 * history.
 */
export async function unqueue(tx: ChatTx, id: string) {
  const submission = (await tx.queued.get(id))!
  await releaseFiles(tx, [submission.message], id)
  tx.queued.delete(id)
  tx.state.queue = tx.state.queue.filter(item => item.id !== id)
  return submission
}

/**
 * Removes and returns the first queued message whose sender still has access to the chat, or undefined if there is
 * none. Messages ahead of it, whose senders have lost access, are dropped.
 */
export async function dequeue(tx: ChatTx): Promise<Submission | undefined> {
  for (const { id } of tx.state.queue) {
    const { access, ...submission } = await unqueue(tx, id)
    if (!access || !(await hasLostAccess(tx, submission.identity, access))) return submission
    console.warn(
      `baton: ${tx.session} drops a queued message of ${JSON.stringify(submission.identity)}, whose access has ended`,
    )
  }
}

export function isQueued({ state }: Pick<ChatTx, 'state'>, id: string): boolean {
  return state.queue.some(item => item.id === id)
}
