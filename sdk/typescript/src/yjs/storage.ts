// How a session stores a document: as a series of blobs, and then a tail of small updates.
//
// A key press only appends to the tail. A full tail is folded into a blob, and many blobs are compacted into one. A blob is
// one update, in pieces. It never changes and has a random id, so a reader's cursor is right or unknown, also after a restore.
// It is a part of the document from the commit that lists it in `yBlobs`.
import { randomBytes } from 'node:crypto'
import * as Y from 'yjs'
import { AppError, list, map, type Tx, type View } from '../index.js'
import { type Cursor, join, type Part, pieceBytes, toBase64, topic } from './protocol.js'

/** A run reads 16 MiB. It may have to build the memory from all blobs and the tail, and then still sweep or fold. */
export const storedBytesMax = 14.5 * 2 ** 20
const sweepBytes = 1 << 20

/** The tail stays below both, so it is one page, and fits into a reply beside `partBytes`. */
const tailItemsMax = 1000, tailBytesMax = 128 << 10
const partBytes = 512 << 10

/** A larger update would displace too much of the push history. */
const pushBytesMax = 32 << 10

export interface Blob { id: string; bytes: number }

/** A blob that is being written. `written` counts bytes. */
export interface Draft extends Blob { written: number }

export const state = {
  yBlobs: [] as Blob[],
  yUploads: [] as (Draft & { member: string; tab: string })[],
  /** The blob that is to take the place of the first `replaces` blobs. */
  yCompaction: null as (Draft & { replaces: number; attempt: number }) | null,
  /** The blobs whose pieces are yet to be deleted. */
  yGarbage: [] as Blob[],
}

export const collections = { yPieces: map.ofBytes(), yTail: list.ofBytes() }

/** A document's memory. */
export interface Replica {
  readonly doc: Y.Doc
  tailBytes: number
  /** The size of the encoded document when it was measured, and that of the updates since. */
  size: number
  measuredAt: number
  /** The content of a compaction's blob. It is a cache by id, so a run may set it without changing the memory. */
  snapshot?: { id: string; bytes: Uint8Array } | undefined
}

export type DocView = View<typeof state, typeof collections>
export type DocTx = Tx<typeof state, typeof collections, { topics: any; alarms: any; tasks: any; signals: any; memory: Replica }>
type Items = Pick<DocView, 'yPieces' | 'yTail'>

export const newDraft = (bytes: number): Draft => ({ id: randomBytes(9).toString('base64url'), bytes, written: 0 })
export const bytesOf = (blobs: readonly Blob[]): number => blobs.reduce((sum, blob) => sum + blob.bytes, 0)
export const storedBytes = (tx: DocTx): number => bytesOf(tx.state.yBlobs) + tx.peekMemory().tailBytes
const pieceCount = (bytes: number) => Math.ceil(bytes / pieceBytes)
const keyOf = (id: string, piece: number) => `${id}/${piece}`

/** Adds bytes to a draft. Only its last bytes may be less than whole pieces. */
export function writePieces(tx: DocTx, draft: Draft, bytes: Uint8Array): void {
  for (let at = 0; at < bytes.length; at += pieceBytes) tx.yPieces.set(keyOf(draft.id, (draft.written + at) / pieceBytes), bytes.subarray(at, at + pieceBytes))
  draft.written += bytes.length
}

/** Resolves to undefined if the blob has been swept. */
export async function readBlob(items: Items, { id, bytes }: Blob): Promise<Uint8Array | undefined> {
  const pieces = []
  for (let i = 0; i < pieceCount(bytes); i++) {
    const piece = await items.yPieces.get(keyOf(id, i))
    if (!piece) return undefined
    pieces.push(piece)
  }
  return join(pieces)
}

async function readTail(items: Items): Promise<Uint8Array[]> { return (await items.yTail.read()).items.map(item => item.value) }

/**
 * Builds a document. The session may change between the reads, as it does for a task: the tail is read first, so what is folded
 * meanwhile is in the blobs. It resolves to undefined if a compaction has removed a blob.
 */
export async function load(items: Items, readBlobs: () => Promise<readonly Blob[]>): Promise<Replica | undefined> {
  const tail = await readTail(items), blobs = await readBlobs(), doc = new Y.Doc()
  for (const blob of blobs) {
    const update = await readBlob(items, blob)
    if (!update) return undefined
    Y.applyUpdate(doc, update)
  }
  doc.transact(() => tail.forEach(update => Y.applyUpdate(doc, update)))
  const tailBytes = tail.reduce((sum, update) => sum + update.length, 0)
  return { doc, tailBytes, size: bytesOf(blobs) + tailBytes, measuredAt: -Infinity }
}

/** Returns the part of the document from a cursor on, or from its beginning if the cursor's blob is gone. */
export async function readPart(view: DocView, cursor?: Cursor): Promise<Part> {
  const blobs = view.state.yBlobs, known = blobs.findIndex(blob => blob.id === cursor?.blob), pieces: Part['pieces'] = []
  let piece = known < 0 ? 0 : cursor!.piece, room = partBytes
  if (!Number.isSafeInteger(piece) || piece < 0) throw new AppError('bad_payload', 'the piece of a cursor is a whole number')
  for (const { id, bytes } of blobs.slice(Math.max(known, 0))) {
    for (const count = pieceCount(bytes); piece < count; piece++) {
      if ((room -= Math.min(pieceBytes, bytes - piece * pieceBytes)) < 0) return { pieces }
      pieces.push({ blob: id, piece, isLast: piece === count - 1, data: toBase64((await view.yPieces.get(keyOf(id, piece)))!) })
    }
    piece = 0
  }
  return { pieces, tail: (await readTail(view)).map(toBase64) }
}

/** Stores and pushes an update that the memory has applied. */
export async function addUpdate(tx: DocTx, update: Uint8Array): Promise<void> {
  if (storedBytes(tx) + update.length > storedBytesMax) throw new AppError('document_full', 'the document has no room for this change')
  const replica = tx.memory
  replica.size += update.length
  replica.tailBytes += update.length
  tx.push(topic, update.length <= pushBytesMax ? toBase64(update) : null)
  if (replica.tailBytes >= tailBytesMax) await fold(tx, [update])
  else if (tx.yTail.append(update) >= tailItemsMax) await fold(tx, [])
}

/** Lists a finished draft whose update the memory has applied. */
export async function addBlob(tx: DocTx, { id, bytes }: Blob): Promise<void> {
  await fold(tx, []) // the blob may depend on the tail
  tx.state.yBlobs.push({ id, bytes })
  tx.memory.size += bytes
  tx.push(topic, null)
  compactIfDue(tx)
}

async function fold(tx: DocTx, further: Uint8Array[]): Promise<void> {
  const updates = [...await readTail(tx), ...further]
  if (updates.length === 0) return
  const merged = Y.mergeUpdates(updates), draft = newDraft(merged.length)
  writePieces(tx, draft, merged)
  tx.state.yBlobs.push({ id: draft.id, bytes: draft.bytes })
  tx.yTail.clear()
  tx.memory.tailBytes = 0
  compactIfDue(tx)
}

/** A compaction writes the whole document, so it waits until there are changes of half that size. Each blob costs a loader a read. */
export function compactIfDue(tx: DocTx): void {
  const [first, ...changes] = tx.state.yBlobs
  if (changes.length >= 128 || bytesOf(changes) >= Math.max(first!.bytes / 2, 64 << 10)) tx.setAlarm('yjs.compact', { afterMs: 0 })
}

/** Has the pieces of blobs deleted that are not, or no longer, listed. */
export function discard(tx: DocTx, ...blobs: (Blob | Draft)[]): void {
  tx.state.yGarbage.push(...blobs.map(blob => ({ id: blob.id, bytes: 'written' in blob ? blob.written : blob.bytes })))
  tx.setAlarm('yjs.sweep', { afterMs: 0 })
}

/** Deletes some of the garbage. A deletion counts as a read of the piece. */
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
