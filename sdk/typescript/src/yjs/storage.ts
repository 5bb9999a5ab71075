// A session stores a document as a series of blobs, followed by a list of small updates, the tail.
//
// A key press only appends to the tail. A full tail is merged (folded) into a blob, and many blobs are compacted into
// one. A blob is one update, stored in pieces. It never changes and has a random id, so a reader's cursor never points
// to the wrong data, even after a restore. A blob becomes part of the document with the commit that lists it in
// `yBlobs`.
import { randomBytes } from 'node:crypto'
import * as Y from 'yjs'
import { list, map, type Tx, type View } from '../index.js'
import { join, pieceBytes, toBase64, topic } from './protocol.js'
import { lengthOf, type Replica } from './replica.js'
import { marks } from './rules.js'

/**
 * The limit on a document's stored bytes. A handler may read 16 MiB, and may have to load the whole document and then
 * delete obsolete data, which also counts as reading.
 */
export const storedBytesMax = 14.5 * 2 ** 20
/** The stored size at which a compaction starts at the latest, so that a handler's largest edit still fits. */
const compactAtBytes = 12 << 20
const sweepBytes = 1 << 20

/**
 * When the list of recent updates (the tail) reaches this many items or bytes, it is merged into one update. The limits
 * ensure that one storage read returns the whole list, and that it fits into a reply of `yjs.read` beside 512 KiB of
 * other content.
 */
const tailItemsMax = 1000,
  tailBytesMax = 128 << 10

/**
 * The largest update that is pushed to pages directly. A session keeps only a limited backlog of pushes for clients
 * that reconnect, so for a larger update it pushes just a notice, and pages fetch the update with a query.
 */
const pushBytesMax = 32 << 10

export interface Blob {
  id: string
  bytes: number
}

/** A large Yjs update (a blob) that is being stored piece by piece. `written` is the number of bytes stored so far. */
export interface Draft extends Blob {
  written: number
}

/**
 * A large Yjs update that a client is uploading in pieces. It is discarded unless the next piece arrives by
 * `expiresAt`, in Unix milliseconds.
 */
export interface Upload extends Draft {
  member: string
  tab: string
  expiresAt: number
}

export const state = {
  yBlobs: [] as Blob[],
  yUploads: [] as Upload[],
  /**
   * The progress of the running compaction, or null if none is running. The compaction writes one update that will
   * replace the first `replaces` stored updates in `yBlobs`. `attempt` counts how often it has started.
   */
  yCompaction: null as (Draft & { replaces: number; attempt: number }) | null,
  /** Stored updates that are not part of the document, such as those that a compaction has replaced. `sweep` deletes them gradually. */
  yGarbage: [] as Blob[],
  /**
   * When a compaction is due to erase deleted content, in Unix milliseconds. 0 means that there is nothing to erase,
   * and null that this is unknown.
   */
  yEraseAt: null as number | null,
  /** When the `onChange` hook is due, in Unix milliseconds, or 0 if no run is scheduled. */
  yChangeAt: 0,
  ...marks,
}

export const collections = { yPieces: map.ofBytes(), yTail: list.ofBytes() }

export type DocView = View<typeof state, typeof collections>
export type DocTx = Tx<
  typeof state,
  typeof collections,
  { topics: any; alarms: any; tasks: any; signals: any; streams: any; memory: Replica }
>
type Items = Pick<DocView, 'yPieces' | 'yTail'>

export const newDraft = (bytes: number): Draft => ({ id: randomBytes(9).toString('base64url'), bytes, written: 0 })
export const bytesOf = (blobs: readonly Blob[]): number => blobs.reduce((sum, blob) => sum + blob.bytes, 0)
export const storedBytes = (tx: DocTx): number => bytesOf(tx.state.yBlobs) + lengthOf(tx.peekMemory().tail)
export const pieceCount = (bytes: number): number => Math.ceil(bytes / pieceBytes)
export const keyOf = (id: string, piece: number): string => `${id}/${piece}`

/**
 * Appends `bytes` to a blob that is being written. Except in the last call, the length must be a multiple of
 * `pieceBytes`.
 */
export function writePieces(tx: DocTx, draft: Draft, bytes: Uint8Array): void {
  for (let at = 0; at < bytes.length; at += pieceBytes)
    tx.yPieces.set(keyOf(draft.id, (draft.written + at) / pieceBytes), bytes.subarray(at, at + pieceBytes))
  draft.written += bytes.length
}

/** Reads and joins the pieces of a blob. Resolves to undefined if any of them has been deleted. */
export async function readBlob(items: Items, { id, bytes }: Blob): Promise<Uint8Array | undefined> {
  const pieces = []
  for (let i = 0; i < pieceCount(bytes); i++) {
    const piece = await items.yPieces.get(keyOf(id, i))
    if (!piece) return undefined
    pieces.push(piece)
  }
  return join(pieces)
}

export async function readTail(items: Items): Promise<Uint8Array[]> {
  return (await items.yTail.read()).items.map(item => item.value)
}

/**
 * Returns the state fields that are needed to load a document. `context` is a query's view, a transaction, or a task's
 * context, whose `state` is a function. Missing fields get their initial values, because a `migrate` hook sees only the
 * fields that are stored.
 */
async function stateOf(context: { readonly state: unknown }): Promise<{ yBlobs: Blob[]; yKeepsDeleted: boolean }> {
  const { yBlobs = [], yKeepsDeleted = false } =
    typeof context.state === 'function' ? await context.state() : context.state
  return { yBlobs, yKeepsDeleted }
}

/**
 * Reads all stored updates of a document: the large `blobs`, and the small recent updates in `tail`. In a task, the
 * session can change between the reads. So the tail is read first: updates that are merged into a blob meanwhile are
 * then not missed. If a compaction removes a blob meanwhile, the read starts over.
 */
export async function readStored(context: {
  readonly state: unknown
}): Promise<{ blobs: Uint8Array[]; tail: Uint8Array[]; keepsDeleted: boolean }> {
  const items = context as DocView
  for (let attempt = 0; attempt < 3; attempt++) {
    const tail = await readTail(items),
      { yBlobs, yKeepsDeleted } = await stateOf(context),
      blobs = []
    for (const blob of yBlobs) blobs.push(await readBlob(items, blob))
    if (blobs.every(blob => blob !== undefined)) return { blobs, tail, keepsDeleted: yKeepsDeleted }
  }
  throw new Error('a piece of the document is missing')
}

/** Stores and pushes an update that is already applied to the in-memory document. */
export function addUpdate(tx: DocTx, update: Uint8Array): void {
  const { tail } = tx.memory
  tail.push(update)
  tx.push(topic, update.length <= pushBytesMax ? toBase64(update) : null)
  if (tail.length >= tailItemsMax || lengthOf(tail) >= tailBytesMax) fold(tx)
  else tx.yTail.append(update)
}

/**
 * Adds a completely written blob to the document, and notifies pages. Its `update` must already be applied to the
 * in-memory document.
 */
export function addBlob(tx: DocTx, { id, bytes }: Blob, update: Uint8Array): void {
  fold(tx) // the recent updates must precede the new blob, which may depend on them
  tx.state.yBlobs.push({ id, bytes })
  tx.memory.blobs.push(update)
  tx.push(topic, null)
  compactIfDue(tx)
}

/** Merges the recent updates (the tail) into a new blob. Returns false if there were none. */
export function fold(tx: DocTx): boolean {
  if (tx.peekMemory().tail.length === 0) return false
  const replica = tx.memory,
    merged = Y.mergeUpdates(replica.tail),
    draft = newDraft(merged.length)
  writePieces(tx, draft, merged)
  tx.state.yBlobs.push({ id: draft.id, bytes: draft.bytes })
  tx.yTail.clear()
  replica.blobs.push(merged)
  replica.tail = []
  compactIfDue(tx)
  return true
}

/**
 * Schedules a compaction if one is worth rewriting the whole document: the changes have reached half of the document's
 * size, or a quarter of the storage would be freed, or there are many blobs, each of which costs a read on loading.
 */
export function compactIfDue(tx: DocTx): void {
  const [first, ...changes] = tx.state.yBlobs,
    firstBytes = first?.bytes ?? 0,
    stored = storedBytes(tx)
  const hasGrown = bytesOf(changes) >= Math.max(Math.min(firstBytes / 2, compactAtBytes - firstBytes), 64 << 10)
  const hasShrunk = stored - tx.peekMemory().size >= Math.max(stored / 4, 64 << 10)
  if (changes.length >= 128 || hasGrown || hasShrunk) tx.setAlarm('yjs.compact', { afterMs: 0 })
}

/** Schedules the deletion of blobs that are not, or no longer, part of the document. */
export function discard(tx: DocTx, ...blobs: (Blob | Draft)[]): void {
  const garbage = blobs
    .map(blob => ({ id: blob.id, bytes: 'written' in blob ? blob.written : blob.bytes }))
    .filter(blob => blob.bytes > 0)
  if (garbage.length === 0) return
  tx.state.yGarbage.push(...garbage)
  tx.setAlarm('yjs.sweep', { afterMs: 0 })
}

/**
 * Deletes up to `sweepBytes` of discarded blobs, and sets an alarm for the rest. Deleted pieces count towards a
 * handler's read limit.
 */
export function sweep(tx: DocTx): void {
  const garbage = tx.state.yGarbage
  for (let room = sweepBytes, blob; room >= pieceBytes && (blob = garbage.at(-1));) {
    const last = pieceCount(blob.bytes) - 1
    tx.yPieces.delete(keyOf(blob.id, last))
    room -= blob.bytes - last * pieceBytes
    blob.bytes = last * pieceBytes
    if (last <= 0) garbage.pop()
  }
  if (garbage.length > 0) tx.setAlarm('yjs.sweep', { afterMs: 0 })
}
