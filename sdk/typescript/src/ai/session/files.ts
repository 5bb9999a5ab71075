// Stores the files of a chat. A file that no message refers to is called loose, and is eventually deleted.
import { AppError } from '../../index.js'
import {
  checkFiles,
  fileBytesMax,
  filesOf,
  type HasFiles,
  isFileRef,
  type Piece,
  pieceBytes,
  piecesIn,
} from '../files.js'
import type { ChatReaders, ChatTx, Owner } from './schema.js'

/** How long an uploaded file is kept if no message refers to it. */
export const looseMs = 3_600_000
const looseMax = 256

const pieceKey = (id: string, index: number) => `${id}:${index}`

/** Stores the next piece of a file. A piece that is already stored is ignored. */
export async function addPiece(tx: ChatTx, piece: Piece): Promise<void> {
  const { id, size, index, base64 } = piece ?? {}
  const bytes = Buffer.from(String(base64), 'base64')
  const isValid = isFileRef({ id, size }) && size <= fileBytesMax && Number.isInteger(index) && bytes.length > 0
  if (!isValid || bytes.length !== Math.min(pieceBytes, size - index * pieceBytes)) {
    throw new AppError(
      'bad_payload',
      `a file has up to ${fileBytesMax} bytes, and each piece but its last has ${pieceBytes}`,
    )
  }
  const record = (await tx.fileRecords.get(id)) ?? { size, pieces: 0, owners: [] }
  if (record.size !== size || index > record.pieces) throw unknownFile()
  if (index < record.pieces) return
  if (index === 0 && (await tx.looseFiles.size()) >= looseMax) {
    throw new AppError('too_many_files', `${looseMax} files wait for their messages: try again in an hour`)
  }
  tx.filePieces.set(pieceKey(id, index), bytes)
  tx.fileRecords.set(id, { ...record, pieces: index + 1 })
  tx.looseFiles.set(id, Date.now() + looseMs)
}

function unknownFile(): AppError {
  return new AppError('unknown_file', 'the chat does not have this file, or only a part of it: upload it again')
}

export function readPieceBytes(files: ChatReaders, id: string, index: number): Promise<Uint8Array | undefined> {
  return files.filePieces.get(pieceKey(id, index))
}

/** Resolves to one piece of a file as base64, or to undefined if the piece does not exist. */
export async function readPiece(files: ChatReaders, id: string, index: number): Promise<string | undefined> {
  const bytes = await readPieceBytes(files, id, index)
  return bytes && Buffer.from(bytes).toString('base64')
}

/**
 * Validates `batonFiles`, the list of files in a message or tool result that a page has sent. Throws `bad_payload` if
 * the list is malformed, and `too_large` if the files are too many or too large.
 */
export function checkFileRefs(item: HasFiles): void {
  const refs = filesOf(item)
  if (!Array.isArray(refs) || !refs.every(isFileRef))
    throw new AppError('bad_payload', 'batonFiles is not a list of files')
  try {
    checkFiles(refs)
  } catch (error) {
    throw new AppError('too_large', (error as Error).message)
  }
}

export async function attachFiles(tx: ChatTx, items: readonly HasFiles[], owner: Owner): Promise<void> {
  for (const { id, size } of items.flatMap(filesOf)) {
    const record = await tx.fileRecords.get(id)
    if (record?.size !== size || record.pieces < piecesIn(size)) throw unknownFile()
    if (!record.owners.includes(owner)) tx.fileRecords.set(id, { ...record, owners: [...record.owners, owner] })
    tx.looseFiles.delete(id)
  }
}

export async function releaseFiles(tx: ChatTx, items: readonly HasFiles[], owner: Owner): Promise<void> {
  for (const { id } of items.flatMap(filesOf)) {
    const record = await tx.fileRecords.get(id)
    if (!record?.owners.includes(owner)) continue
    const owners = record.owners.filter(other => other !== owner)
    tx.fileRecords.set(id, { ...record, owners })
    if (owners.length === 0) tx.looseFiles.set(id, 0)
  }
}

/** Marks files for deletion by the next sweep, except those that a message refers to. */
export async function discardFiles(tx: ChatTx, ids: readonly string[]): Promise<void> {
  if (!Array.isArray(ids) || ids.length > looseMax)
    throw new AppError('bad_payload', `pass the ids of up to ${looseMax} files`)
  for (const id of ids) if ((await tx.looseFiles.get(String(id))) !== undefined) tx.looseFiles.set(id, 0)
}

/** Deletes one stored piece from the end of an unused file. Resolves to true if the whole file, including its metadata, is now gone. */
export async function deletePiece(tx: ChatTx, id: string): Promise<boolean> {
  const record = (await tx.fileRecords.get(id))!
  const pieces = record.pieces - 1
  tx.filePieces.delete(pieceKey(id, pieces))
  if (pieces > 0) {
    tx.fileRecords.set(id, { ...record, pieces })
    return false
  }
  tx.fileRecords.delete(id)
  tx.looseFiles.delete(id)
  return true
}
