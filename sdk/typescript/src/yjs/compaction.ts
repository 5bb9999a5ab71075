import * as Y from 'yjs'
import { PermanentError } from '../index.js'
import { erasureAlarm, noteChange, scheduleErasure, setErasureAlarm } from './changes.js'
import { pieceBytes, topic } from './protocol.js'
import {
  bytesOf,
  compactIfDue,
  discard,
  type DocTx,
  fold,
  newDraft,
  storedBytes,
  storedBytesMax,
  writePieces,
} from './storage.js'

/**
 * How many bytes one step of a compaction writes. Each step is one transaction, so this bounds how long a compaction
 * delays a user's edit.
 */
const stepBytes = 4 * pieceBytes

/**
 * The limit on attempts at one compaction. A compaction restarts whenever the app loses the in-memory document between
 * two steps, which must not go on for ever. After it has given up, later edits trigger a new one.
 */
const attemptsMax = 3

/**
 * Runs one step of a compaction, which rewrites a document's stored updates (blobs) as a single one, and sets the alarm
 * for the next step. The first step merges the recent updates (the tail) into a blob. The following steps encode and
 * write the whole document, and only the last step changes what readers see. Edits made meanwhile go to the tail and to
 * later blobs, which are kept. If the app loses the in-memory document, the compaction starts over.
 */
export function compact(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx
  if (!state.yCompaction) {
    prepare(tx)
    // If `fold` has merged recent updates, continue in a new transaction. `fold` modifies `tx.memory`, and all bytes
    // that such a transaction writes are added to the estimated size of that memory. Writing the document here would
    // inflate the estimate.
    if (fold(tx)) return tx.setAlarm('yjs.compact', { afterMs: 0 })
  }
  if (state.yCompaction!.id !== replica.snapshot?.id) begin(tx)
  const draft = state.yCompaction
  if (!draft) return
  const { bytes, upload } = replica.snapshot!
  const isTooLarge = draft.bytes + storedBytes(tx) - bytesOf(state.yBlobs.slice(0, draft.replaces)) > storedBytesMax
  // This compaction also merges an uploaded update into the document's first blob. Cancel it if the result is too
  // large, or if other blobs were appended meanwhile: a page that has read one of those never rereads the first blob,
  // and would miss the update.
  if (upload && (isTooLarge || state.yBlobs.length > draft.replaces)) {
    discard(tx, draft)
    return end(tx)
  }
  if (isTooLarge)
    throw new PermanentError(`the document cannot be compacted, because it has grown to ${draft.bytes} bytes`)
  writePieces(tx, draft, bytes.subarray(draft.written, draft.written + stepBytes))
  if (draft.written < draft.bytes) return tx.setAlarm('yjs.compact', { afterMs: 0 })
  discard(tx, ...state.yBlobs.splice(0, draft.replaces, { id: draft.id, bytes: draft.bytes }))
  if (upload) applyUpload(tx, upload, bytes)
  end(tx)
}

/**
 * Starts a compaction that writes `bytes`, the document with `upload` applied. This is for an upload that replaces so
 * much content that the storage cannot hold both the old and the new. The upload takes effect in the last step. If the
 * app loses the in-memory document before that, the page sends the upload again.
 */
export function compactWithUpload(tx: DocTx, upload: Uint8Array, bytes: Uint8Array): void {
  const { state } = tx,
    draft = newDraft(bytes.length)
  if (state.yCompaction) discard(tx, state.yCompaction)
  tx.peekMemory().snapshot = { id: draft.id, bytes, upload }
  state.yCompaction = { ...draft, replaces: state.yBlobs.length, attempt: 1 }
  tx.setAlarm('yjs.compact', { afterMs: 0 })
}

export function isCompactingUpload(tx: DocTx): boolean {
  const { snapshot } = tx.peekMemory()
  return snapshot?.upload !== undefined && snapshot.id === tx.state.yCompaction?.id
}

function prepare(tx: DocTx): void {
  const { state } = tx
  state.yCompaction = { ...newDraft(0), replaces: 0, attempt: 0 }
  state.yEraseAt = tx.peekMemory().keepsDeleted ? null : 0
  tx.cancelAlarm('yjs.compact', erasureAlarm)
}

function begin(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx,
    lost = state.yCompaction!,
    attempt = lost.attempt + 1
  discard(tx, lost)
  state.yCompaction = null
  if (attempt > attemptsMax) return replica.keepsDeleted ? undefined : scheduleErasure(tx)
  const bytes = replica.encode(),
    draft = newDraft(bytes.length)
  replica.snapshot = { id: draft.id, bytes }
  state.yCompaction = { ...draft, replaces: state.yBlobs.length, attempt }
}

function applyUpload(tx: DocTx, upload: Uint8Array, blob: Uint8Array): void {
  const replica = tx.memory,
    change = replica.change(doc => Y.applyUpdate(doc, upload))
  replica.blobs = [blob]
  if (change) noteChange(tx, change)
  tx.push(topic, null)
}

function end(tx: DocTx): void {
  tx.state.yCompaction = null
  tx.peekMemory().snapshot = undefined
  // Set the alarm that erases deleted content again. It shares its handler with compaction steps, so if it fired during
  // this compaction, it only ran a step instead of starting a new compaction.
  if (tx.state.yEraseAt) setErasureAlarm(tx)
  compactIfDue(tx)
}
