// What a provider and a document's handlers exchange. All updates are in Yjs's format V1, as base64.

/** An update beyond this size is sent and stored in pieces of this size. */
export const pieceBytes = 256 << 10

/**
 * The topic of a document's pushes. A push carries one update, or null to tell pages to read the changes with
 * `yjs.read`.
 */
export const topic = 'yjs'

/** A reader's position in the stored document: the next piece to read. The reader has all earlier pieces and blobs. */
export interface Cursor {
  blob: string
  piece: number
}

/** The input of the query `yjs.read`. With `isProbe`, the reply has none of the document's content. */
export interface ReadRequest extends Partial<Cursor> {
  isProbe?: true
}

/** The document's settings that a page needs. Each reply of `yjs.read` includes them. */
export interface Terms {
  minSchemaVersion: number
  keepsDeleted: boolean
  /**
   * Asks the page to send a write. Scheduled work is overdue, so its alarm may have been lost, and a write sets the
   * alarm again.
   */
  wantsWrite?: true
}

/**
 * One reply of `yjs.read`, with a part of the document. Only the last part has `tail`, the updates after the last blob.
 */
export interface Part extends Terms {
  pieces: (Cursor & { isLast: boolean; data: string })[]
  tail?: string[]
}

/**
 * The input of the call `yjs.write`: an update of up to `pieceBytes`, as base64. A plain string means schema version 0.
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
