// Stores each change of a document, from a page or a handler, and schedules `onChange` and the erasure of deleted
// content.
import type { Change } from './replica.js'
import { leaveMarks } from './rules.js'
import { addBlob, addUpdate, compactIfDue, type DocTx, type Draft, storedBytes } from './storage.js'

/** The delay between a change and the run of `onChange`. Further changes in that time share the same run. */
const changeDelayMs = 2000

/**
 * Returns how long deleted content stays in the storage of a document of `bytes` bytes. Erasing it rewrites the whole
 * document, so larger documents wait longer.
 */
const erasureDelayMs = (bytes: number) => Math.min(10_000 + Math.ceil(bytes / 4), 15 * 60_000)

export const erasureAlarm = { key: 'erase' }

/**
 * Stores a change that is already applied to the in-memory document, and notifies pages. `upload` is set if the change
 * arrived as a large update in pieces. Those stored pieces then become part of the document, instead of being written
 * again.
 */
export function storeChange(tx: DocTx, change: Change, upload?: { draft: Draft; update: Uint8Array }): void {
  const hasDebris = upload !== undefined && upload.update.length > change.update.length
  noteChange(tx, change, hasDebris)
  if (upload) addBlob(tx, upload.draft, upload.update)
  else addUpdate(tx, change.update)
  if (change.deletes) compactIfDue(tx)
}

/**
 * Updates the document's size estimate, and schedules the `onChange` hook and the erasure of deleted content from
 * storage. Call it before the change is stored and pushed. `hasDebris` means that the stored update has redundant or
 * deleted content besides the change.
 */
export function noteChange(tx: DocTx, change: Change, hasDebris = false): void {
  const replica = tx.memory,
    { state } = tx
  leaveMarks(tx)
  const mayHaveDeleted = state.yEraseAt === null && storedBytes(tx) > 0
  if (replica.keepsDeleted) state.yEraseAt = null
  else if (change.deletes || hasDebris || mayHaveDeleted) scheduleErasure(tx)
  else state.yEraseAt ??= 0
  replica.grow(change)
  if (!replica.rules.onChange || replica.isChangeAnnounced) return
  replica.isChangeAnnounced = true
  state.yChangeAt = Date.now() + changeDelayMs
  tx.setAlarm('yjs.changed', { afterMs: changeDelayMs })
}

export function setChangeAlarm(tx: DocTx): void {
  tx.setAlarm('yjs.changed', { afterMs: tx.state.yChangeAt - Date.now() })
}

/** Schedules a compaction that erases deleted content, unless one is already scheduled. */
export function scheduleErasure(tx: DocTx): void {
  const { state } = tx
  if (state.yEraseAt && state.yEraseAt > Date.now()) return
  state.yEraseAt ||= Date.now() + erasureDelayMs(tx.peekMemory().size)
  setErasureAlarm(tx)
}

export function setErasureAlarm(tx: DocTx): void {
  tx.setAlarm('yjs.compact', { ...erasureAlarm, afterMs: tx.state.yEraseAt! - Date.now() })
}

/** Runs `onChange`. Edits that the hook itself makes do not schedule another run. */
export async function runOnChange(tx: DocTx): Promise<void> {
  const replica = tx.peekMemory()
  replica.isChangeAnnounced = true
  tx.state.yChangeAt = 0
  try {
    await replica.rules.onChange?.(tx)
    // Accessing `tx.memory` marks the in-memory document as changed, so other app processes discard their cached
    // copies. Those copies still record that `onChange` is scheduled, and would not schedule it again.
    void tx.memory
  } finally {
    replica.isChangeAnnounced = false
  }
}
