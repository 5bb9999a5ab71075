// The limit of a document's size. It applies to the result of a change, so an author can remove what does not fit.
import { AppError } from '../index.js'
import type { Replica } from './replica.js'

/** The limit leaves room in the storage for the changes that a compaction has yet to merge. */
export const documentBytesMax = 10 << 20

/** An insertion that was refused and undone still leaves the mark of a deleted range. Such marks may exceed the limit by a tenth. */
export function limitOf({ rules: { maxBytes } }: Replica, hasContent: boolean): number {
  return hasContent ? maxBytes : maxBytes + Math.max(maxBytes / 10, 64 << 10)
}

/** Throws if a change that adds and frees so many bytes makes the document larger, and too large. */
export function checkSize(
  replica: Replica,
  added: { bytes: number; hasContent: boolean },
  freedBytes: () => number,
): void {
  const limit = limitOf(replica, added.hasContent)
  if (replica.size + added.bytes <= limit) return
  const growth = added.bytes - freedBytes()
  if (growth <= 0) return
  if (replica.size + growth > limit) replica.measure()
  if (replica.size + growth > limit) throw documentFull(replica)
}

export function documentFull({ rules, keepsDeleted }: Replica): AppError {
  const remedy = keepsDeleted
    ? 'remove what the change has added, or raise maxBytes; with gc: false, deleted content counts too, and an undo adds a copy of it'
    : 'undo the change, or delete something'
  return new AppError('document_full', `the document would exceed ${rules.maxBytes} bytes: ${remedy}`, {
    permanent: true,
  })
}
