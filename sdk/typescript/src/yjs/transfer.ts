// Carries updates of any size between a page and its session.
import type { Session } from '../client.js'
import { type Cursor, fromBase64, join, pieceBytes, type Protocol, type Receipt, toBase64 } from './protocol.js'

export interface Download {
  updates: Uint8Array[]
  /** Where a later download continues. */
  cursor: Cursor | undefined
  /** The last push before the download began. From there, `pushes` also reports a restore that has happened during it. */
  lastPush: string
}

/** Reads the document from a cursor on, or all of it. */
export async function download(session: Session<Protocol>, cursor: Cursor | undefined, signal: AbortSignal): Promise<Download> {
  const updates: Uint8Array[] = []
  for (let pieces: Uint8Array[] = [], lastPush: string | undefined; ;) {
    const reply = await session.snapshot('yjs.read', cursor, { signal }), part = reply.value
    lastPush ??= reply.lastPush
    for (const { blob, piece, isLast, data } of part.pieces) {
      if (piece === 0) pieces = [] // a compaction may have replaced the blob before it
      pieces.push(fromBase64(data))
      if (isLast) updates.push(join(pieces))
      cursor = { blob, piece: piece + 1 }
    }
    if (part.tail) return { updates: [...updates, ...part.tail.map(fromBase64)], cursor, lastPush }
  }
}

/** Sends an update, and resolves to whether it is saved. If not, it must be sent again later. */
export async function send(session: Session<Protocol>, update: Uint8Array, signal: AbortSignal): Promise<boolean> {
  if (update.length <= pieceBytes) return !(await session.call('yjs.write', toBase64(update))).later
  for (let at = 0, receipt: Receipt = {}; at < update.length; at += pieceBytes) {
    if (signal.aborted) return false
    receipt = await session.call('yjs.upload', { id: receipt.id, bytes: update.length, offset: at, data: toBase64(update.subarray(at, at + pieceBytes)) })
    if (receipt.later) return false
  }
  return true
}
