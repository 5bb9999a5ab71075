// The calls with which pages and back ends change a document.
import * as Y from 'yjs'
import { AppError } from '../index.js'
import { storeChange } from './changes.js'
import { collides, collisionCode, collisionMessage } from './collisions.js'
import { compactWithUpload, isCompactingUpload } from './compaction.js'
import { apply, confine, inspect, timeLimitMs } from './guard.js'
import { checkSize, documentFull, limitOf } from './limit.js'
import { resumePlans, setUploadAlarm, uploadIdleMs } from './plans.js'
import { fromBase64, pieceBytes, type Receipt, type UploadPiece, type Write } from './protocol.js'
import { buildDoc } from './replica.js'
import { checkSchema, type Rules } from './rules.js'
import { deletedBytes, measureNew, splitBytes } from './size.js'
import {
  discard,
  type DocTx,
  type Draft,
  newDraft,
  readBlob,
  storedBytes,
  storedBytesMax,
  writePieces,
} from './storage.js'

/** Above this stored size, insertions must wait for a compaction. The remaining storage is reserved for deletions. */
const crowdedBytes = storedBytesMax - (512 << 10)

const uploadsMax = 8,
  uploadsOfMemberMax = 2

/**
 * How long a client's writes to a document are put off after it has sent an update that was expensive to reject: one
 * that timed out, or failed while being applied.
 */
const penaltyMs = 30_000

/** Checks and stores the updates of all documents of one type. */
export class Writes {
  /**
   * When each client that has sent a too slow or broken update may write again, as a `performance.now()` time, keyed by
   * session and member id. This cannot be in the session's state, because a handler that throws stores nothing.
   */
  readonly #penalties = new Map<string, number>()

  constructor(private readonly rules: Rules) {}

  write(tx: DocTx, input: Write): Receipt {
    const { update, schemaVersion } =
      typeof input === 'object' && input !== null ? input : { update: input, schemaVersion: 0 }
    checkSchema(tx, this.rules, schemaVersion)
    const outcome = this.#admit(tx, decodePiece(update))
    resumePlans(tx)
    return outcome === 'later' ? { later: true } : {}
  }

  async upload(tx: DocTx, input: UploadPiece): Promise<Receipt> {
    const receipt = await this.#storePiece(tx, input)
    // Set any alarms again that a restore has dropped. That loads the document into memory, so do it only for an
    // upload's first piece, which has no `id`.
    if (input.id === undefined) resumePlans(tx)
    return receipt
  }

  /**
   * Stores one piece of a large update. The update joins the document only when the last piece has arrived and the
   * whole update is valid.
   */
  async #storePiece(tx: DocTx, input: UploadPiece): Promise<Receipt> {
    checkSchema(tx, this.rules, input?.schemaVersion)
    const piece = decodePiece(input?.data),
      id = input.id ?? this.#beginUpload(tx, input.bytes)
    if (id === undefined) return { later: true }
    const upload = tx.state.yUploads.find(upload => upload.id === id && upload.member === memberOf(tx))
    // The upload has expired, or a restore has lost some of its pieces. `later` makes the client start it again.
    if (!upload || upload.written !== input.offset) return { later: true }
    if (piece.length !== Math.min(pieceBytes, upload.bytes - upload.written))
      throw new AppError('bad_payload', `a piece has ${pieceBytes} bytes, or the rest of its update`)
    writePieces(tx, upload, piece)
    if (upload.written < upload.bytes) {
      upload.expiresAt = Date.now() + uploadIdleMs
      setUploadAlarm(tx, upload)
      return { id }
    }
    const outcome = this.#admit(tx, (await readBlob(tx, upload))!, upload)
    if (outcome !== 'listed') discard(tx, upload)
    endUpload(tx, id)
    return outcome === 'later' ? { later: true } : { id }
  }

  /**
   * Registers the upload of an update of `bytes` bytes, and returns the upload's id. Returns undefined if the client
   * must try again later, as when too many uploads are in progress.
   */
  #beginUpload(tx: DocTx, bytes: number): string | undefined {
    if (!Number.isSafeInteger(bytes) || bytes <= pieceBytes)
      throw new AppError('bad_payload', `an upload has more than ${pieceBytes} bytes`)
    if (bytes > limitOf(tx.peekMemory(), false)) throw documentFull(tx.peekMemory())
    if (isCompactingUpload(tx) || this.#isPenalized(tx)) return undefined
    const member = memberOf(tx),
      tab = tx.member?.tab ?? ''
    const former = tab && tx.state.yUploads.find(upload => upload.member === member && upload.tab === tab)
    if (former) abandon(tx, former.id)
    const uploads = tx.state.yUploads
    if (uploads.length >= uploadsMax || uploads.filter(upload => upload.member === member).length >= uploadsOfMemberMax)
      return undefined
    const upload = { ...newDraft(bytes), member, tab, expiresAt: Date.now() + uploadIdleMs }
    uploads.push(upload)
    return upload.id
  }

  /**
   * Validates, applies and stores an update. If the update was uploaded in pieces, `draft` identifies those stored
   * pieces. Returns `listed` if the pieces have become part of the document, `stored` if the update is saved without
   * needing them, and `later` if the client must send it again.
   */
  #admit(tx: DocTx, update: Uint8Array, draft?: Draft): 'stored' | 'listed' | 'later' {
    if (this.#isPenalized(tx)) return 'later'
    const replica = tx.peekMemory(),
      { doc } = replica,
      timeoutMs = timeLimitMs(update)
    let isApplying = false
    try {
      const { structs, ds } = confine(timeoutMs, () => inspect(doc, update))
      const isRepeat = structs.some(({ id }) => id.clock < Y.getState(doc.store, id.client))
      if (isRepeat && confine(timeoutMs, () => collides(doc, structs)))
        throw new AppError(collisionCode, collisionMessage)
      const added = measureNew(doc, structs)
      checkSize(replica, added, () => confine(timeoutMs, () => deletedBytes(doc, ds)))
      // If little of an upload is new, as when it is sent again, store only the new part and not the uploaded blob.
      const newBytes = [...ds.clients.values()].reduce((sum, ranges) => sum + splitBytes * ranges.length, added.bytes)
      const upload = draft && newBytes > pieceBytes ? { draft, update } : undefined
      const room = (added.bytes > 0 ? crowdedBytes : storedBytesMax) - storedBytes(tx)
      const hasRoom = (upload ? update.length : Math.min(newBytes, update.length)) <= room
      if (!hasRoom && !upload) return awaitCompaction(tx)
      isApplying = true
      if (!hasRoom) {
        const copy = buildDoc(replica.blobs, replica.tail, replica.keepsDeleted)
        confine(timeoutMs, () => apply(copy, update, structs))
        compactWithUpload(tx, update, Y.encodeStateAsUpdate(copy))
        return 'later'
      }
      const changing = tx.memory
      const change = confine(timeoutMs, () => changing.change(doc => apply(doc, update, structs)))
      if (change) storeChange(tx, change, upload)
      return change && upload ? 'listed' : 'stored'
    } catch (error) {
      // Block the sender's writes for a while if its update was expensive: it timed out, or it failed while being
      // applied, which forces a rebuild of the in-memory document.
      if (isApplying || (error as AppError).code === 'update_too_slow') this.#penalize(tx)
      throw error
    }
  }

  #isPenalized(tx: DocTx): boolean {
    return performance.now() < (this.#penalties.get(penaltyKeyOf(tx)) ?? 0)
  }

  #penalize(tx: DocTx): void {
    for (const [other, until] of this.#penalties) if (until <= performance.now()) this.#penalties.delete(other)
    this.#penalties.set(penaltyKeyOf(tx), performance.now() + penaltyMs)
  }
}

/**
 * Handles a small update that does not fit into the document's storage: schedules a compaction to free space, and
 * returns `later`, which tells the client to retry. Throws `document_full` if a compaction would not free enough.
 */
function awaitCompaction(tx: DocTx): 'later' {
  const replica = tx.peekMemory()
  replica.measure()
  if (replica.size + pieceBytes > crowdedBytes && !tx.state.yCompaction) throw documentFull(replica)
  tx.setAlarm('yjs.compact', { afterMs: 0 })
  return 'later'
}

/** Cancels an incomplete upload, and schedules the deletion of its pieces. */
export function abandon(tx: DocTx, id: string): void {
  discard(tx, ...tx.state.yUploads.filter(upload => upload.id === id))
  endUpload(tx, id)
}

function endUpload(tx: DocTx, id: string): void {
  tx.state.yUploads = tx.state.yUploads.filter(upload => upload.id !== id)
  tx.cancelAlarm('yjs.abandon', { key: id })
}

const memberOf = (tx: DocTx) => tx.member?.id ?? ''
const penaltyKeyOf = (tx: DocTx) => JSON.stringify([tx.session, memberOf(tx)])

function decodePiece(data: unknown): Uint8Array {
  try {
    const bytes = typeof data === 'string' ? fromBase64(data) : undefined
    if (bytes && bytes.length <= pieceBytes) return bytes
  } catch {
    /* Invalid base64 gets the error below. */
  }
  throw new AppError('bad_payload', `expected base64 of up to ${pieceBytes} bytes`)
}
