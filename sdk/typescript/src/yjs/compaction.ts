import * as Y from 'yjs'
import { PermanentError } from '../index.js'
import { pieceBytes } from './protocol.js'
import { bytesOf, compactIfDue, discard, type DocTx, newDraft, storedBytes, storedBytesMax, writePieces } from './storage.js'

/** Edits wait for one step at most. */
const stepBytes = 4 * pieceBytes

/** An app that cannot keep the memory between two steps must not write for ever. The next fold tries again. */
const attemptsMax = 3

/**
 * Runs one step of a compaction, and sets the alarm for the next. The first step encodes the document, and only the last changes
 * what readers see. Edits in between go to the tail and to later blobs, which stay. If the memory is lost, it begins again.
 */
export function compact(tx: DocTx): void {
  const replica = tx.peekMemory(), { state } = tx
  if (!state.yCompaction || state.yCompaction.id !== replica.snapshot?.id) begin(tx)
  const draft = state.yCompaction
  if (!draft) return
  if (draft.bytes + storedBytes(tx) - bytesOf(state.yBlobs.slice(0, draft.replaces)) > storedBytesMax) {
    throw new PermanentError(`the document cannot be compacted, because it has grown to ${draft.bytes} bytes`)
  }
  writePieces(tx, draft, replica.snapshot!.bytes.subarray(draft.written, draft.written + stepBytes))
  if (draft.written < draft.bytes) return tx.setAlarm('yjs.compact', { afterMs: 0 })
  discard(tx, ...state.yBlobs.splice(0, draft.replaces, { id: draft.id, bytes: draft.bytes }))
  state.yCompaction = null
  replica.snapshot = undefined
  compactIfDue(tx)
}

function begin(tx: DocTx): void {
  const replica = tx.peekMemory(), { state } = tx, lost = state.yCompaction, attempt = (lost?.attempt ?? 0) + 1
  if (lost) discard(tx, lost)
  state.yCompaction = null
  if (attempt > attemptsMax) return
  const bytes = Y.encodeStateAsUpdate(replica.doc), draft = newDraft(bytes.length)
  replica.snapshot = { id: draft.id, bytes }
  state.yCompaction = { ...draft, replaces: state.yBlobs.length, attempt }
}
