// Enforces the size limit of a document. The limit applies to the result of a change, so an author can delete content
// to make room.
import { AppError } from '../index.js'
import type { Replica } from './replica.js'

/** The highest size limit that a document may have. It leaves storage for changes that are not compacted yet. */
export const documentBytesMax = 10 << 20

/**
 * Returns how large the document may be after a change, in bytes. If the change inserts no content (`hasContent` is
 * false), the document may exceed `maxBytes` by a tenth (at least 64 KiB), because an insertion that was refused and
 * undone still leaves a tombstone to save.
 */
export function limitOf({ rules: { maxBytes } }: Replica, hasContent: boolean): number {
  return hasContent ? maxBytes : maxBytes + Math.max(maxBytes / 10, 64 << 10)
}

/** Throws `document_full` if a change adds more bytes than it frees, and the document would then exceed its limit. */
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
