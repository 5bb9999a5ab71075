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

/** How many bytes one step of a compaction writes. An edit waits for at most one step. */
const stepBytes = 4 * pieceBytes

/**
 * How often a compaction may begin before it gives up. It begins again whenever the app loses the in-memory document
 * between two steps, which must not go on for ever. The next `fold` starts a new compaction.
 */
const attemptsMax = 3

/**
 * Runs one step of a compaction, and sets the alarm for the next step. The first step merges the recent updates (the
 * tail) into a blob. The following steps encode and write the whole document, and only the last step changes what
 * readers see. Edits made meanwhile go to the tail and to later blobs, which are kept. If the app loses the in-memory
 * document, the compaction starts over.
 */
export function compact(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx
  if (!state.yCompaction) {
    prepare(tx)
    // End the step here: `fold` changes the memory, and all that such a step writes counts towards the memory's size.
    if (fold(tx)) return tx.setAlarm('yjs.compact', { afterMs: 0 })
  }
  if (state.yCompaction!.id !== replica.snapshot?.id) begin(tx)
  const draft = state.yCompaction
  if (!draft) return
  const { bytes, upload } = replica.snapshot!
  const isTooLarge = draft.bytes + storedBytes(tx) - bytesOf(state.yBlobs.slice(0, draft.replaces)) > storedBytesMax
  // Give up on the upload if blobs were added meanwhile. A reader that has one of them does not reread the first blob,
  // and would miss the upload in it.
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
  // Set the erasure alarm again: it may have fired meanwhile, and only run a step of this compaction.
  if (tx.state.yEraseAt) setErasureAlarm(tx)
  compactIfDue(tx)
}
