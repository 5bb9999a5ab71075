// The messages between a BatonProvider in the browser and the handlers of a document's session. All updates are in
// Yjs's format V1, as base64.

/** An update beyond this size is sent and stored in pieces of this size. */
export const pieceBytes = 256 << 10

/**
 * The topic of a document's pushes. A push carries one update, or null to tell pages to read the changes with
 * `yjs.read`.
 */
export const topic = 'yjs'

/**
 * A reader's position in a stored document, which is a series of large updates (blobs), each split into pieces. `blob`
 * is a blob's id, and `piece` is the index of the next piece to read from it.
 */
export interface Cursor {
  blob: string
  piece: number
}

/**
 * The input of the query `yjs.read`: the position to read from, by default the document's beginning. With `isProbe`,
 * the reply has no content, which lets a page poll cheaply for the id of the latest push.
 */
export interface ReadRequest extends Partial<Cursor> {
  isProbe?: true
}

/** The document's settings that a page needs. Each reply of `yjs.read` includes them. */
export interface Terms {
  minSchemaVersion: number
  keepsDeleted: boolean
  /**
   * Asks the page to send an empty update. Background work such as a compaction is overdue, so a restore may have
   * dropped its alarm. A query cannot set that alarm again, but any write does.
   */
  wantsWrite?: true
}

/**
 * One reply of the paginated query `yjs.read`. `pieces` are pieces of the document's large stored updates (blobs).
 * `tail` holds the small recent updates that follow them, and is present only in the final reply.
 */
export interface Part extends Terms {
  pieces: (Cursor & { isLast: boolean; data: string })[]
  tail?: string[]
}

/**
 * The input of the call `yjs.write`: a Yjs update of up to `pieceBytes` bytes, as base64, and the version of the
 * editor's schema that produced it. A plain string is the update alone, and implies version 0.
 */
export type Write = string | { update: string; schemaVersion: number }

/**
 * The input of the call `yjs.upload`: one piece of an update whose total size is `bytes`. The first piece has no `id`.
 * Later pieces have the `id` from the reply to the first.
 */
export interface UploadPiece {
  id?: string
  bytes: number
  offset: number
  data: string
  schemaVersion?: number
}

/** The reply to a write or an upload. `later` means that the update was not stored, and must be sent again. */
export interface Receipt {
  id?: string
  later?: true
}

export interface Protocol {
  types: {
    calls: { 'yjs.write'(tx: unknown, write: Write): Receipt; 'yjs.upload'(tx: unknown, piece: UploadPiece): Receipt }
    queries: { 'yjs.read'(view: unknown, request?: ReadRequest): Part }
  }
}

export function toBase64(bytes: Uint8Array): string {
  let text = ''
  for (let at = 0; at < bytes.length; at += 8192)
    text += String.fromCharCode.apply(null, bytes.subarray(at, at + 8192) as unknown as number[])
  return btoa(text)
}

/** Decodes base64 into a new buffer, so that a Yjs decoder that reads past the end cannot see unrelated data. */
export function fromBase64(text: string): Uint8Array {
  const binary = atob(text),
    bytes = new Uint8Array(binary.length)
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i)
  return bytes
}

export function join(parts: readonly Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0))
  parts.reduce((at, part) => (all.set(part, at), at + part.length), 0)
  return all
}
