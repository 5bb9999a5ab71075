// The calls that change a document.
import * as Y from 'yjs'
import { AppError } from '../index.js'
import { apply, confine, inspect, timeLimitMs } from './guard.js'
import { fromBase64, pieceBytes, type Receipt, type UploadPiece } from './protocol.js'
import { addBlob, addUpdate, discard, type DocTx, newDraft, readBlob, storedBytes, storedBytesMax, writePieces } from './storage.js'

/** The limit of a document's size leaves room for the changes that a compaction has yet to merge. */
export const documentBytesMax = 10 << 20

/** Writers wait for a compaction beyond this. What is stored for an update may be longer than the update. */
const crowdedBytes = storedBytesMax - (512 << 10)

/** Measuring a document takes as long as encoding it. */
const measureEveryMs = 1000

const uploadsMax = 8, uploadsOfMemberMax = 2, uploadIdleMs = 120_000

/** A member whose update has failed at a high cost must wait for so long. */
const penaltyMs = 30_000

/** Checks and stores the updates of all documents of one type. */
export class Writes {
  /** When members may write again, by session and member. It is not in the state, because a handler that throws changes nothing. */
  readonly #penalties = new Map<string, number>()

  constructor(private readonly maxBytes: number) {}

  async write(tx: DocTx, data: string): Promise<Receipt> {
    const outcome = this.#admit(tx, decodePiece(data))
    if (outcome === 'later') return { later: true }
    if (outcome) await addUpdate(tx, outcome)
    return {}
  }

  /** Stores a piece of a large update. Nothing refers to the pieces until the last has arrived, and the whole is valid. */
  async upload(tx: DocTx, input: UploadPiece): Promise<Receipt> {
    const piece = decodePiece(input?.data), id = input.id ?? this.#beginUpload(tx, input.bytes)
    if (id === undefined) return { later: true }
    const upload = tx.state.yUploads.find(upload => upload.id === id && upload.member === memberOf(tx))
    if (!upload || upload.written !== input.offset) return { later: true } // it has expired, or a restore has lost pieces
    if (piece.length !== Math.min(pieceBytes, upload.bytes - upload.written)) throw new AppError('bad_payload', `a piece has ${pieceBytes} bytes, or the rest of its update`)
    writePieces(tx, upload, piece)
    if (upload.written < upload.bytes) {
      tx.setAlarm('yjs.abandon', { key: id, afterMs: uploadIdleMs })
      return { id }
    }
    const outcome = this.#makeRoom(tx, upload.bytes, false) ? this.#admit(tx, (await readBlob(tx, upload))!) : 'later'
    if (outcome instanceof Uint8Array) await addBlob(tx, upload)
    else discard(tx, upload)
    endUpload(tx, id)
    return outcome === 'later' ? { later: true } : { id }
  }

  /** Returns the id of a new upload, or undefined if there is no room at present. */
  #beginUpload(tx: DocTx, bytes: number): string | undefined {
    if (!Number.isSafeInteger(bytes) || bytes <= pieceBytes) throw new AppError('bad_payload', `an upload has more than ${pieceBytes} bytes`)
    const member = memberOf(tx), tab = tx.member?.tab ?? ''
    const former = tab && tx.state.yUploads.find(upload => upload.member === member && upload.tab === tab)
    if (former) abandon(tx, former.id)
    const uploads = tx.state.yUploads
    if (!this.#makeRoom(tx, bytes, true) || uploads.length >= uploadsMax || uploads.filter(upload => upload.member === member).length >= uploadsOfMemberMax) return undefined
    const upload = { ...newDraft(bytes), member, tab }
    uploads.push(upload)
    return upload.id
  }

  /** Applies an update to the memory, and returns what was new in it. */
  #admit(tx: DocTx, update: Uint8Array): Uint8Array | undefined | 'later' {
    const key = JSON.stringify([tx.session, memberOf(tx)]), timeoutMs = timeLimitMs(update)
    if (performance.now() < (this.#penalties.get(key) ?? 0)) return 'later'
    const { doc } = tx.peekMemory()
    let isApplying = false
    try {
      const structs = confine(timeoutMs, () => inspect(doc, update))
      if (!this.#makeRoom(tx, update.length, structs.length > 0)) return 'later'
      const replica = tx.memory
      isApplying = true
      return confine(timeoutMs, () => record(replica.doc, () => apply(replica.doc, update, structs)))
    } catch (error) {
      if (isApplying || (error as AppError).code === 'update_too_slow') this.#penalize(key) // the former costs the memory
      throw error
    }
  }

  #penalize(key: string): void {
    for (const [other, until] of this.#penalties) if (until <= performance.now()) this.#penalties.delete(other)
    this.#penalties.set(key, performance.now() + penaltyMs)
  }

  /** Reports whether an update can be stored now, and otherwise starts a compaction. A full document takes deletions. */
  #makeRoom(tx: DocTx, bytes: number, inserts: boolean): boolean {
    if (inserts) this.#checkSize(tx, bytes)
    if (storedBytes(tx) + bytes <= crowdedBytes) return true
    this.#checkSize(tx, bytes) // or else the compaction would not help
    tx.setAlarm('yjs.compact', { afterMs: 0 })
    return false
  }

  #checkSize(tx: DocTx, bytes: number): void {
    const replica = tx.peekMemory(), fits = () => replica.size + bytes <= this.maxBytes
    if (!fits() && Date.now() - replica.measuredAt >= measureEveryMs) {
      replica.size = Y.encodeStateAsUpdate(replica.doc).length
      replica.measuredAt = Date.now()
    }
    if (!fits()) throw new AppError('document_full', `the document would exceed ${this.maxBytes} bytes: delete something first`)
  }
}

/** Returns the update that `change` makes, as Yjs encodes it: without what the document had already. */
export function record(doc: Y.Doc, change: () => void): Uint8Array | undefined {
  const updates: Uint8Array[] = [], listener = doc.on('update', update => void updates.push(update))
  try {
    change()
  } finally {
    doc.off('update', listener)
  }
  return updates.length > 0 ? Y.mergeUpdates(updates) : undefined
}

/** Ends an upload that is not complete. */
export function abandon(tx: DocTx, id: string): void {
  discard(tx, ...tx.state.yUploads.filter(upload => upload.id === id))
  endUpload(tx, id)
}

function endUpload(tx: DocTx, id: string): void {
  tx.state.yUploads = tx.state.yUploads.filter(upload => upload.id !== id)
  tx.cancelAlarm('yjs.abandon', { key: id })
}

const memberOf = (tx: DocTx) => tx.member?.id ?? ''

function decodePiece(data: unknown): Uint8Array {
  try {
    const bytes = typeof data === 'string' ? fromBase64(data) : undefined
    if (bytes && bytes.length <= pieceBytes) return bytes
  } catch { /* It is not base64. */ }
  throw new AppError('bad_payload', `expected base64 of up to ${pieceBytes} bytes`)
}
