// What follows from each change of a document, whether a page or a handler has made it.
import type { Change } from './replica.js'
import { leaveMarks } from './rules.js'
import { addBlob, addUpdate, compactIfDue, type DocTx, type Draft, storedBytes } from './storage.js'

/** `onChange` runs so long after the first change that it has not seen. */
const changeDelayMs = 2000

/** Deleted content stays in the storage for so long. A compaction writes the whole document, so a larger one waits longer. */
const erasureDelayMs = (bytes: number) => Math.min(10_000 + Math.ceil(bytes / 4), 15 * 60_000)

export const erasureAlarm = { key: 'erase' }

/** Stores and pushes a change that the memory has applied. With `upload`, that blob has the change. */
export function storeChange(tx: DocTx, change: Change, upload?: { draft: Draft; update: Uint8Array }): void {
  const hasDebris = upload !== undefined && upload.update.length > change.update.length
  noteChange(tx, change, hasDebris)
  if (upload) addBlob(tx, upload.draft, upload.update)
  else addUpdate(tx, change.update)
  if (change.deletes) compactIfDue(tx)
}

/** Is called before a change is stored and pushed. With `hasDebris`, more than the change is stored. */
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

/** Has the document compacted after a while, unless that is planned. */
export function scheduleErasure(tx: DocTx): void {
  const { state } = tx
  if (state.yEraseAt && state.yEraseAt > Date.now()) return
  state.yEraseAt ||= Date.now() + erasureDelayMs(tx.peekMemory().size)
  setErasureAlarm(tx)
}

export function setErasureAlarm(tx: DocTx): void {
  tx.setAlarm('yjs.compact', { ...erasureAlarm, afterMs: tx.state.yEraseAt! - Date.now() })
}

/** Runs `onChange`. The hook's own edits do not announce it again. */
export async function runOnChange(tx: DocTx): Promise<void> {
  const replica = tx.peekMemory()
  replica.isChangeAnnounced = true
  tx.state.yChangeAt = 0
  try {
    await replica.rules.onChange?.(tx)
    void tx.memory // outdates the memories of other apps, which take the alarm for set
  } finally {
    replica.isChangeAnnounced = false
  }
}
