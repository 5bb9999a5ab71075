// The state has all work that a document has planned, because the restore of a session drops its alarms.
import { setChangeAlarm, setErasureAlarm } from './changes.js'
import type { DocTx, DocView, Upload } from './storage.js'

/** An upload is abandoned so long after its latest piece. */
export const uploadIdleMs = 120_000

export function setUploadAlarm(tx: DocTx, upload: Upload): void {
  tx.setAlarm('yjs.abandon', { key: upload.id, afterMs: upload.expiresAt - Date.now() })
}

/** Sets the alarms of the planned work again, once for each memory: a restored session has a new one. Each write ends with it. */
export function resumePlans(tx: DocTx): void {
  const replica = tx.peekMemory(),
    { state } = tx
  if (replica.hasResumedPlans) return
  if (dueTimesOf(state).length > 0) void tx.memory // unless the alarms are committed, the memory is dropped
  replica.hasResumedPlans = true
  for (const upload of state.yUploads) setUploadAlarm(tx, upload)
  if (state.yCompaction) tx.setAlarm('yjs.compact', { afterMs: 0 })
  if (state.yGarbage.length > 0) tx.setAlarm('yjs.sweep', { afterMs: 0 })
  if (state.yEraseAt) setErasureAlarm(tx)
  if (state.yChangeAt) setChangeAlarm(tx)
}

/** Reports whether planned work should have run by now. */
export const hasDueWork = (state: DocView['state']): boolean => dueTimesOf(state).some(time => time <= Date.now())

function dueTimesOf({ yUploads, yCompaction, yGarbage, yEraseAt, yChangeAt }: DocView['state']): number[] {
  const times = yUploads.map(upload => upload.expiresAt)
  if (yCompaction || yGarbage.length > 0) times.push(0)
  if (yEraseAt) times.push(yEraseAt)
  if (yChangeAt) times.push(yChangeAt)
  return times
}
