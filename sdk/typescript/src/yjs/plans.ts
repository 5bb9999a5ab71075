// Restoring a session drops its alarms. So a document records all scheduled work in its state, and this module sets the
// alarms from there.
import { setChangeAlarm, setErasureAlarm } from './changes.js'
import type { DocTx, DocView, Upload } from './storage.js'

/** How long the session waits for the next piece of an upload before it discards the upload. */
export const uploadIdleMs = 120_000

export function setUploadAlarm(tx: DocTx, upload: Upload): void {
  tx.setAlarm('yjs.abandon', { key: upload.id, afterMs: upload.expiresAt - Date.now() })
}

/**
 * Sets the alarms for the background work recorded in the document's state, such as a compaction, in case a restore
 * from a backup has dropped them. Every write calls this function, but it acts only once after each load of the
 * document into memory. A restore always causes a new load.
 */
export function resumePlans(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx
  if (replica.hasResumedPlans) return
  // Access `tx.memory`, so that the in-memory document is discarded if this transaction fails to commit. Otherwise its
  // flag `hasResumedPlans` would stay true although no alarm was set.
  if (dueTimesOf(state).length > 0) void tx.memory
  replica.hasResumedPlans = true
  for (const upload of state.yUploads) setUploadAlarm(tx, upload)
  if (state.yCompaction) tx.setAlarm('yjs.compact', { afterMs: 0 })
  if (state.yGarbage.length > 0) tx.setAlarm('yjs.sweep', { afterMs: 0 })
  if (state.yEraseAt) setErasureAlarm(tx)
  if (state.yChangeAt) setChangeAlarm(tx)
}

/** Reports whether any background work recorded in the document's state, such as a compaction or `onChange`, is due or overdue. */
export const hasDueWork = (state: DocView['state']): boolean => dueTimesOf(state).some(time => time <= Date.now())

function dueTimesOf({ yUploads, yCompaction, yGarbage, yEraseAt, yChangeAt }: DocView['state']): number[] {
  const times = yUploads.map(upload => upload.expiresAt)
  if (yCompaction || yGarbage.length > 0) times.push(0)
  if (yEraseAt) times.push(yEraseAt)
  if (yChangeAt) times.push(yChangeAt)
  return times
}
