// Takes messages out of a chat. No reader gets them from then on, and sweep.ts deletes their content.
import { AppError } from '../../index.js'
import type { Entry } from '../chunks.js'
import { changeEntry, contentKey, entriesBack, titleOf } from './history.js'
import type { ChatTx } from './schema.js'

/** How many of the latest messages are searched for a message to change or remove. */
const searchMax = 4000

/** Yields the metadata of the chat's messages, newest first. Throws `too_old` if the caller iterates past `searchMax` messages. */
export async function* searchBack(tx: ChatTx): AsyncGenerator<Entry, void> {
  let searched = 0
  for await (const entry of entriesBack(tx, tx.state.last, 200)) {
    if (++searched > searchMax) throw new AppError('too_old', `only the latest ${searchMax} messages can be changed`)
    yield entry
  }
}

export async function findEntry(tx: ChatTx, id: string): Promise<Entry | undefined> {
  for await (const entry of searchBack(tx)) if (entry.id === id) return entry
}

/** Removes the message `first` and all later ones. The caller must cancel a running answer beforehand. */
export async function removeFrom(tx: ChatTx, first: Entry): Promise<void> {
  const { state } = tx
  await noteRemoval(tx, first, state.last)
  state.last = first.prev
  // `state.length` counts the chunks of the last message. For the message that is now last, the count is unknown, so
  // use 0 unless it has failed. A request to continue that message supplies the count.
  state.length = 0
  state.resumedAt = 0
  state.body = null
  state.error = null
  state.openCalls = []
  const { error, length = 0 } = (await tx.messages.get(state.last)) ?? {}
  if (error === undefined) return
  state.error = error
  state.length = length
  await changeEntry(tx, state.last, { error: undefined, length: undefined })
}

/**
 * Removes the messages with these ids from the history, and ignores unknown ids. If one of them is a running answer,
 * the caller must cancel it beforehand.
 */
export async function removeMessages(tx: ChatTx, ids: ReadonlySet<string>): Promise<void> {
  const missing = new Set(ids)
  let successor: Entry | undefined
  for await (const entry of missing.size > 0 ? searchBack(tx) : []) {
    if (!missing.delete(entry.id)) {
      successor = entry
    } else if (successor) {
      await noteRemoval(tx, entry, entry.number)
      await changeEntry(tx, successor.number, { prev: entry.prev })
    } else {
      await removeFrom(tx, entry)
    }
    if (missing.size === 0) return
  }
}

/**
 * Records that the messages from `first` to the number `to` are removed. Clears the chat's title if it was taken from
 * one of them.
 */
async function noteRemoval(tx: ChatTx, first: Entry, to: number): Promise<void> {
  const { state } = tx
  if (first.number <= state.titleFrom && state.titleFrom <= to) {
    const [source] = (await tx.content.get(contentKey(state.titleFrom, 1))) ?? []
    if (source?.parts && titleOf(source) === state.title) state.title = ''
  }
  state.removed.push([first.number, to])
  state.removals++
}

/**
 * Removes all messages, files and the queue at once. No answer may be running. Message numbers are not reused, because
 * pages identify messages by number.
 */
export async function removeAll(tx: ChatTx): Promise<void> {
  tx.cancelAlarm('sweep')
  tx.messages.trim(await tx.messages.last())
  for (const items of [tx.content, tx.queued, tx.fileRecords, tx.filePieces, tx.looseFiles]) items.clear()
  Object.assign(tx.state, {
    title: '',
    last: 0,
    length: 0,
    resumedAt: 0,
    body: null,
    error: null,
    queue: [],
    openCalls: [],
    removed: [],
  })
  tx.state.removals++
}
