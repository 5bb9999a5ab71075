// Deletes the content of removed messages, and unused files. One handler can delete only a limited amount, so an alarm
// continues with the rest.
import { bytesOf, filesOf, pieceBytes } from '../files.js'
import { deletePiece, looseMs, releaseFiles } from './files.js'
import type { ChatTx } from './schema.js'

/**
 * How many bytes one run of `sweep` may delete. This keeps the run within a handler's limits: 4,096 changed items, and
 * 16 MiB of reads, which include deleted items.
 */
const budgetBytes = 4 << 20
/** The fixed cost that each read or change takes from a sweep's budget, in addition to the size of its data. */
const operationBytes = 8 << 10
/**
 * How often the alarm `sweep` checks whether queued messages can be answered. Normally the end of an answer starts the
 * next one, but not if the answer ended while the chat's storage was full.
 */
const queueCheckMs = 60_000

class Budget {
  #left = budgetBytes

  get isSpent(): boolean {
    return this.#left <= 0
  }

  spend(operations: number, bytes = 0): void {
    this.#left -= operations * operationBytes + bytes
  }
}

/** Deletes removed content and unused files up to `budgetBytes`, and sets the alarm `sweep` for the rest. */
export async function sweep(tx: ChatTx): Promise<void> {
  const budget = new Budget()
  await deleteContent(tx, budget)
  await deleteLooseFiles(tx, budget)
  if (budget.isSpent) tx.setAlarm('sweep', { afterMs: 0 })
  else await planSweep(tx)
}

/** Sets the alarm `sweep` for the next deletion or check of the queue, or cancels the alarm if neither is needed. */
export async function planSweep(tx: ChatTx): Promise<void> {
  const { removed, queue } = tx.state
  const dues = (await tx.looseFiles.read()).items.map(item => item.value - Date.now())
  if (removed.length > 0) dues.push(0)
  if (queue.length > 0 && tx.task('answer')) dues.push(queueCheckMs)
  if (dues.length > 0) tx.setAlarm('sweep', { afterMs: Math.min(looseMs, ...dues) })
  else tx.cancelAlarm('sweep')
}

async function deleteContent(tx: ChatTx, budget: Budget): Promise<void> {
  const { removed } = tx.state
  for (let range; (range = removed[0]) && !budget.isSpent;) {
    const [number, to] = range
    const { items: pieces, more } = await tx.content.read({ prefix: `${number}:`, limit: 100 })
    budget.spend(1)
    for (const { key, value: items } of pieces) {
      if (budget.isSpent) return
      await releaseFiles(tx, items, number)
      tx.content.delete(key)
      budget.spend(1 + 2 * items.flatMap(filesOf).length, bytesOf(items))
    }
    if (more) continue
    if (number < to) range[0]++
    else removed.shift()
  }
}

async function deleteLooseFiles(tx: ChatTx, budget: Budget): Promise<void> {
  for (const { key: id, value: dueMs } of (await tx.looseFiles.read()).items) {
    for (let isGone = dueMs > Date.now(); !isGone && !budget.isSpent;) {
      isGone = await deletePiece(tx, id)
      budget.spend(3, pieceBytes)
    }
  }
}
