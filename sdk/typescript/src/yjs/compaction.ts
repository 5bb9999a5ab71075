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

/** Edits wait for one step at most. */
const stepBytes = 4 * pieceBytes

/** An app that cannot keep the memory between two steps must not write for ever. The next fold tries again. */
const attemptsMax = 3

/**
 * Runs one step of a compaction, and sets the alarm for the next. The first step folds the tail, the next encodes the document, and
 * only the last changes what readers see. Edits in between go to the tail and to later blobs, which stay. If the memory is lost,
 * it begins again.
 */
export function compact(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx
  if (!state.yCompaction) {
    prepare(tx)
    // A step that changes the memory writes little, because what it writes counts towards the memory's size.
    if (fold(tx)) return tx.setAlarm('yjs.compact', { afterMs: 0 })
  }
  if (state.yCompaction!.id !== replica.snapshot?.id) begin(tx)
  const draft = state.yCompaction
  if (!draft) return
  const { bytes, upload } = replica.snapshot!
  const isTooLarge = draft.bytes + storedBytes(tx) - bytesOf(state.yBlobs.slice(0, draft.replaces)) > storedBytesMax
  // A reader that has a later blob does not read the first blob again, and so would miss an upload in it.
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
 * Begins a compaction whose blob, `bytes`, has the document and an upload. That is for an upload which replaces so much that the
 * storage cannot hold both. The upload takes effect in the last step; if the memory is lost before, its page sends it again.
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
  if (tx.state.yEraseAt) setErasureAlarm(tx) // it may have run as a step of this compaction
  compactIfDue(tx)
}
