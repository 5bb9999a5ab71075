// The query with which pages read a document.
import { AppError } from '../index.js'
import { hasDueWork } from './plans.js'
import { type Cursor, type Part, pieceBytes, type ReadRequest, type Terms } from './protocol.js'
import { keepsDeleted, minSchemaOf, type Rules } from './rules.js'
import { Snapshots } from './snapshots.js'
import { bytesOf, type DocView, keyOf, pieceCount, readTail } from './storage.js'

type Content = Omit<Part, keyof Terms>

/**
 * How many bytes of the document's large stored updates (blobs) one reply of `yjs.read` carries at most. The final
 * reply carries the small recent updates in addition.
 */
const partBytes = 512 << 10
/** The size of an empty Yjs update: one zero byte for the structs, and one for the deletions. */
const emptyUpdateBytes = 2

/**
 * Caches documents encoded without their deleted content. All document types share this cache, so that its memory
 * limits apply to the whole process.
 */
const snapshots = new Snapshots()

/** Encodes with Node's Buffer. The `toBase64` of protocol.ts must also run in browsers, and is much slower. */
const toBase64 = (bytes: Uint8Array) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64')

export async function read(view: DocView, request: ReadRequest | undefined, rules: Rules): Promise<Part> {
  const { state } = view,
    terms = { minSchemaVersion: minSchemaOf(rules, state), keepsDeleted: keepsDeleted(rules, state) }
  if (request?.isProbe) return { ...terms, pieces: [] }
  const mayHaveDeleted = !terms.keepsDeleted && (state.yEraseAt !== 0 || state.yCompaction !== null)
  const part = mayHaveDeleted && bytesOf(state.yBlobs) <= partBytes ? await readWithoutDeleted(view) : undefined
  return { ...terms, ...(hasDueWork(state) && { wantsWrite: true }), ...(part ?? (await readPart(view, request))) }
}

/**
 * Returns the whole document without its deleted content, or undefined if that is too large for one reply. This
 * encoding is not stored, so the page gets no position to resume from, and its next read starts from the beginning.
 */
async function readWithoutDeleted(view: DocView): Promise<Content | undefined> {
  const update = await snapshots.read(view)
  if (update.length <= emptyUpdateBytes) return { pieces: [], tail: [] }
  return update.length > 1.25 * partBytes
    ? undefined
    : { pieces: [{ blob: 'whole', piece: 0, isLast: true, data: toBase64(update) }], tail: [] }
}

/**
 * Returns as much of the stored document as fits into one reply, starting at `cursor`. Starts at the beginning if there
 * is no cursor, or if a compaction has replaced the data that it points to.
 */
async function readPart(view: DocView, cursor: Partial<Cursor> | undefined): Promise<Content> {
  const blobs = view.state.yBlobs,
    known = blobs.findIndex(blob => blob.id === cursor?.blob),
    pieces: Part['pieces'] = []
  let piece = known < 0 ? 0 : cursor!.piece!,
    room = partBytes
  if (!Number.isSafeInteger(piece) || piece < 0)
    throw new AppError('bad_payload', 'the piece of a cursor is a whole number')
  for (const { id, bytes } of blobs.slice(Math.max(known, 0))) {
    for (const count = pieceCount(bytes); piece < count; piece++) {
      if ((room -= Math.min(pieceBytes, bytes - piece * pieceBytes)) < 0) return { pieces }
      pieces.push({
        blob: id,
        piece,
        isLast: piece === count - 1,
        data: toBase64((await view.yPieces.get(keyOf(id, piece)))!),
      })
    }
    piece = 0
  }
  return { pieces, tail: (await readTail(view)).map(toBase64) }
}
