// What a provider and a document's handlers exchange. All updates are in Yjs's format V1, as base64.

/** An update beyond this size is sent and stored in pieces of this size. */
export const pieceBytes = 256 << 10

/** The topic of a document's pushes. A push has one update, or null if the update is too large and must be read. */
export const topic = 'yjs'

/** The next piece that a reader wants. It has all pieces and blobs before it. */
export interface Cursor {
  blob: string
  piece: number
}

/** With `isProbe` the reply has no pieces and no tail. */
export interface ReadRequest extends Partial<Cursor> {
  isProbe?: true
}

/** What a page must know of the app's rules. */
export interface Terms {
  minSchemaVersion: number
  keepsDeleted: boolean
  /** Planned work is due, and its alarm may be lost. Any write sets that again. */
  wantsWrite?: true
}

/** A part of a document. Only the last part has `tail`, the updates after the last blob. */
export interface Part extends Terms {
  pieces: (Cursor & { isLast: boolean; data: string })[]
  tail?: string[]
}

/** An update of up to `pieceBytes`. A page whose schema has the version 0 sends only the update. */
export type Write = string | { update: string; schemaVersion: number }

/** A piece of an update of `bytes`. The first has no `id`, and the others have that of its reply. */
export interface UploadPiece {
  id?: string
  bytes: number
  offset: number
  data: string
  schemaVersion?: number
}

/** With `later` the call has stored nothing, and must be repeated. */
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

/** The result has a buffer of its own, so a decoder that reads beyond its end finds no other data. */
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
