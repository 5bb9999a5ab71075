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
 * run `sweep`.
 */
export const storedBytesMax = 14.5 * 2 ** 20
/** The stored size at which a compaction starts at the latest, so that a handler's largest edit still fits. */
const compactAtBytes = 12 << 20
const sweepBytes = 1 << 20

/**
 * The limits of the tail, the list of recent updates. Below them, one read returns the whole tail, and it fits into a
 * reply beside two pieces.
 */
const tailItemsMax = 1000,
  tailBytesMax = 128 << 10

/**
 * The largest update that is sent in a push. A larger one would displace too much of the push history, so pages read it
 * instead.
 */
const pushBytesMax = 32 << 10

export interface Blob {
  id: string
  bytes: number
}

/** A blob that is being written. `written` counts bytes. */
export interface Draft extends Blob {
  written: number
}

/**
 * A blob that a client is uploading. It is discarded unless the next piece arrives by `expiresAt`, in Unix
 * milliseconds.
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
   * The blob that the running compaction is writing, or null. It will replace the first `replaces` entries of `yBlobs`.
   */
  yCompaction: null as (Draft & { replaces: number; attempt: number }) | null,
  /** The blobs whose pieces are yet to be deleted. */
  yGarbage: [] as Blob[],
  /**
   * When a compaction is due to erase deleted content, in Unix milliseconds. 0 means that there is nothing to erase,
   * and null that this is unknown.
   */
  yEraseAt: null as number | null,
  /** When `onChange` is due, in Unix milliseconds, or 0. */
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
 * Reads the document's state fields from a view, a transaction or a task's context. Fills in the defaults, which the
 * state in `migrate` lacks.
 */
async function stateOf(context: { readonly state: unknown }): Promise<{ yBlobs: Blob[]; yKeepsDeleted: boolean }> {
  const { yBlobs = [], yKeepsDeleted = false } =
    typeof context.state === 'function' ? await context.state() : context.state
  return { yBlobs, yKeepsDeleted }
}

/**
 * Reads all stored updates of a document. In a task, the session can change between the reads. So the tail is read
 * first: updates that leave it meanwhile are then found in the blobs. If a compaction removes a blob meanwhile, the
 * read starts over.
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
  fold(tx) // the blob may depend on the tail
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
