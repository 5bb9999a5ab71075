// Large values in a message or chunk are replaced by placeholders, and stored separately as files, in pieces.
import type { UIMessage } from 'ai'

export const fileBytesMax = 32 << 20
/** The limits on the number and the total size of the files in one user message or one chunk. */
const filesMax = 64
const filesBytesMax = 64 << 20
/**
 * The size of the pieces in which a file is stored. It is a multiple of three, so the base64 of the pieces can be
 * concatenated.
 */
export const pieceBytes = 384 << 10
/**
 * The size limit in bytes of a message or chunk, not counting its files. It leaves room for the other fields of the
 * request that carries the message, because a Baton node limits the size of a request's whole input.
 */
export const itemBytesMax = 1000 << 10
/** The length from which a base64 string or data URL is stored as a file. Shorter strings stay inline. */
const fileLengthMin = 16 << 10
/**
 * How deeply a value may be nested. This leaves a margin below the 100 levels that a node accepts in a call's input.
 */
const depthMax = 90
const pieceLength = (pieceBytes / 3) * 4
const dataURLPrefix = /^data:[ -+\--~]{0,200};base64,/

export interface FileRef {
  id: string
  /** The file's size in bytes. */
  size: number
  /** Set if the original value is a data URL: the part of the URL before the base64 data. */
  prefix?: string | undefined
  /**
   * True if the file holds the JSON encoding of the value that it replaces. If neither this flag nor `prefix` is set,
   * that value was a base64 string, and the file holds the decoded bytes.
   */
  isJSON?: boolean | undefined
}

/**
 * A message or chunk whose large values may have been moved to files, and replaced by placeholders (`baton-file:ID`).
 * `batonFiles` lists those files.
 */
export interface HasFiles {
  batonFiles?: FileRef[]
}

/** A file that has yet to be stored. */
export interface NewFile {
  ref: FileRef
  value: unknown
  base64: string
}

/** A message or chunk whose large values were replaced by placeholders, and the files that hold those values. */
export interface Split<T> {
  item: T & HasFiles
  files: NewFile[]
}

/**
 * One piece of a file, as sent to the session's call `upload`. `id` and `size` describe the whole file, and `index`
 * counts its pieces from 0.
 */
export interface Piece {
  id: string
  size: number
  index: number
  base64: string
}

/** A file or a message exceeds a limit. A retry cannot succeed. */
export class TooLargeError extends RangeError {
  override name = 'TooLargeError'
  readonly appCode = 'too_large'
}

/** The error codes that mean that a chat has reached a storage limit. */
export const fullCodes = ['collections_full', 'quota_exceeded', 'budget_exceeded', 'state_too_large', 'too_many_files']

export const isPlaceholder = (text: string): boolean => text.startsWith('baton-file:')
const encoder = new TextEncoder()

export const placeholderOf = ({ id }: FileRef): string => `baton-file:${id}`
export const piecesIn = (size: number): number => Math.ceil(size / pieceBytes)
export const bytesOf = (value: unknown): number => encoder.encode(JSON.stringify(value)).length
export const filesOf = (item: HasFiles): FileRef[] => item.batonFiles ?? []

export function isFileRef(ref: any): ref is FileRef {
  const hasValidPrefix = ref?.prefix === undefined || dataURLPrefix.exec(ref.prefix)?.[0] === ref.prefix
  return typeof ref?.id === 'string' && /^[0-9a-f]{32}$/.test(ref.id) && Number.isInteger(ref.size) && hasValidPrefix
}

function toBase64(bytes: Uint8Array): string {
  if (typeof Buffer !== 'undefined') return Buffer.from(bytes).toString('base64')
  const step = 8192
  return btoa(
    Array.from({ length: Math.ceil(bytes.length / step) }, (_, i) =>
      String.fromCharCode(...bytes.subarray(i * step, (i + 1) * step)),
    ).join(''),
  )
}

function fromBase64(base64: string): Uint8Array {
  if (typeof Buffer !== 'undefined') return Buffer.from(base64, 'base64')
  const text = atob(base64)
  return new Uint8Array(text.length).map((_, i) => text.charCodeAt(i))
}

/** Reports whether `text` is canonical base64, so that decoding and encoding it gives the same text. */
function isBase64(text: string): boolean {
  const end = text.slice(-4)
  return (
    text.length % 4 === 0 &&
    !/[^A-Za-z0-9+/]/.test(text.slice(0, -4)) &&
    /^[A-Za-z0-9+/]{2,4}={0,2}$/.test(end) &&
    btoa(atob(end)) === end
  )
}

function newFile(value: unknown, base64: string, form: Partial<FileRef>): NewFile {
  const size = (base64.length / 4) * 3 - (base64.endsWith('==') ? 2 : base64.endsWith('=') ? 1 : 0)
  const id = Array.from(crypto.getRandomValues(new Uint8Array(16)), b => b.toString(16).padStart(2, '0')).join('')
  return { ref: { id, size, ...form }, value, base64 }
}

function fileOfText(text: string): NewFile | undefined {
  if (text.length < fileLengthMin) return undefined
  const prefix = dataURLPrefix.exec(text)?.[0]
  const base64 = text.slice(prefix?.length ?? 0)
  return isBase64(base64) ? newFile(text, base64, { prefix }) : undefined
}

function fileOfJSON(value: unknown): NewFile {
  const bytes = encoder.encode(JSON.stringify(value))
  checkFileSize(bytes.length)
  const pieces = Array.from({ length: piecesIn(bytes.length) }, (_, i) =>
    toBase64(bytes.subarray(i * pieceBytes, (i + 1) * pieceBytes)),
  )
  return newFile(value, pieces.join(''), { isJSON: true })
}

function checkFileSize(size: number): void {
  if (size > fileBytesMax)
    throw new TooLargeError(
      `a file or a value has ${size} bytes, and may have ${fileBytesMax}: store it elsewhere, and pass its URL`,
    )
}

/** Throws a TooLargeError if the files exceed the limits for one message or chunk. */
export function checkFiles(refs: readonly FileRef[]): void {
  for (const { size } of refs) checkFileSize(size)
  if (refs.length > filesMax || refs.reduce((sum, { size }) => sum + size, 0) > filesBytesMax) {
    throw new TooLargeError(
      `a message or a result has at most ${filesMax} files, with ${filesBytesMax} bytes in all: send the others later`,
    )
  }
}

/**
 * Reports whether a JSON value is nested more than `depthMax` levels deep, so that a node might reject it. `depth` is
 * the current level of the recursion.
 */
export function isTooDeep(value: unknown, depth = 0): boolean {
  return (
    typeof value === 'object' &&
    value !== null &&
    (depth === depthMax || Object.values(value).some(member => isTooDeep(member, depth + 1)))
  )
}

/** Returns a deep copy of a JSON value, in which each string is replaced by the result of `replace`. */
function mapStrings(value: any, replace: (text: string) => unknown): any {
  if (typeof value === 'string') return replace(value)
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(item => mapStrings(item, replace))
  return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, mapStrings(member, replace)]))
}

function toSplit<T>(item: T, files: NewFile[], stored: FileRef[] = []): Split<T> {
  const refs = [...stored, ...files.map(file => file.ref)]
  checkFiles(refs)
  return { item: (refs.length > 0 ? { ...item, batonFiles: refs } : item) as T & HasFiles, files }
}

/**
 * Moves large base64 strings out of a chunk or a tool response into files. Fields that are nested too deeply become
 * files too, and so do the largest fields while the rest exceeds `maxBytes`. Throws a TooLargeError if the files exceed
 * their limits.
 */
export function splitValue<T extends object>(value: T, maxBytes = itemBytesMax): Split<T> {
  const files: NewFile[] = []
  const item = mapStrings(value, text => {
    const file = files.length < filesMax - 1 ? fileOfText(text) : undefined
    if (file) files.push(file)
    return file ? placeholderOf(file.ref) : text
  })
  // For a `part` chunk, move single fields of the part into files, never the whole part. Small fields such as
  // `toolCallId` must stay inline, so that open tool calls can be found without reading files.
  const fields = item.type === 'part' ? item.part : item
  const moveOut = (key: string) => {
    const file = fileOfJSON(fields[key])
    files.push(file)
    fields[key] = placeholderOf(file.ref)
  }
  for (const key of Object.keys(fields)) if (isTooDeep(fields[key])) moveOut(key)
  while (bytesOf(item) > maxBytes) {
    const sizes = new Map(Object.keys(fields).map(key => [key, bytesOf(fields[key] ?? null)]))
    const [key, size] = [...sizes].reduce((largest, field) => (field[1] > largest[1] ? field : largest))
    if (size < 1000) break
    moveOut(key)
  }
  return toSplit(item, files)
}

/**
 * Replaces the large data URLs in a user's message by placeholders. `find` returns the file for a URL that the chat
 * already stores. Throws a TooLargeError if the message or its files exceed their limits.
 */
export function splitMessage(
  message: UIMessage,
  find: (url: string) => FileRef | undefined = () => undefined,
): Split<UIMessage> {
  const files: NewFile[] = []
  const stored: FileRef[] = []
  const parts = message.parts.map(part => {
    if (part.type !== 'file') return part
    const known = find(part.url)
    const file = !known && part.url.startsWith('data:') ? fileOfText(part.url) : undefined
    if (known) stored.push(known)
    if (file) files.push(file)
    const ref = known ?? file?.ref
    return ref ? { ...part, url: placeholderOf(ref) } : part
  })
  const split = toSplit({ ...message, parts }, files, stored)
  if (bytesOf(split.item) > itemBytesMax)
    throw new TooLargeError(
      `a message has at most ${itemBytesMax} bytes beside its files: shorten it, or attach the text as a file`,
    )
  return split
}

/**
 * Returns `item` with each placeholder replaced by its file's value. A placeholder stays if `valueOf` returns undefined
 * for the file.
 */
export function withFiles<T extends HasFiles>(item: T, valueOf: (ref: FileRef) => unknown): T {
  if (!item.batonFiles) return item
  const { batonFiles, ...rest } = item
  // Use each entry of `batonFiles` only once. Otherwise a message could repeat one placeholder many times, and expand
  // far beyond the size limit for its files.
  const unused = [...batonFiles]
  const restore = (value: unknown): any =>
    mapStrings(value, text => {
      const index = isPlaceholder(text) ? unused.findIndex(ref => placeholderOf(ref) === text) : -1
      if (index < 0) return text
      const [ref] = unused.splice(index, 1)
      const stored = valueOf(ref!) ?? text
      return ref!.isJSON ? restore(stored) : stored
    })
  return restore(rest)
}

/** Uploads a file piece by piece. `send` must pass one piece to the session's call `upload`. */
export async function upload(
  { ref: { id, size }, base64 }: NewFile,
  send: (piece: Piece) => Promise<unknown>,
): Promise<void> {
  for (let index = 0; index < piecesIn(size); index++) {
    await send({ id, size, index, base64: base64.slice(index * pieceLength, (index + 1) * pieceLength) })
  }
}

/**
 * Downloads a file, and resolves to the string or JSON value that was stored in it. Resolves to undefined if a piece of
 * the file is missing, or the JSON is invalid. `readPiece` must fetch the piece with the given index, as base64.
 */
export async function download(
  ref: FileRef,
  readPiece: (index: number) => Promise<string | null | undefined>,
): Promise<unknown> {
  const pieces: string[] = []
  while (pieces.length < piecesIn(ref.size)) {
    const piece = await readPiece(pieces.length)
    if (!piece) return undefined
    pieces.push(piece)
  }
  if (!ref.isJSON) return (ref.prefix ?? '') + pieces.join('')
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(fromBase64(pieces.join(''))))
  } catch {
    return undefined
  }
}

/** Downloads the files of `items`, and returns the items with each placeholder replaced by its file's value. */
export async function withAllFiles<T extends HasFiles>(
  items: readonly T[],
  readPiece: (id: string, index: number) => Promise<string | null | undefined>,
): Promise<T[]> {
  const values = new Map<string, unknown>()
  for (const ref of items.flatMap(filesOf))
    values.set(ref.id, values.get(ref.id) ?? (await download(ref, index => readPiece(ref.id, index))))
  return items.map(item => withFiles(item, ref => values.get(ref.id)))
}

/**
 * Reports whether a URL is absolute, and neither runs code (such as `javascript:`) nor is local to one machine
 * (`blob:`, `file:`).
 */
export function isAllowedURL(url: string): boolean {
  return /^[a-z][a-z0-9+.-]*:/i.test(url) && !/^(javascript|vbscript|blob|file):/i.test(url)
}

const passiveData =
  /^data:(image\/(png|jpeg|gif|webp|avif|heic|heif|bmp)|(audio|video)\/[\w.-]+|application\/(pdf|json)|text\/(plain|csv|markdown))[;,]/i

/**
 * Makes a file's URL safe to show in a page. A forbidden URL becomes `about:blank`, and a data URL whose type could run
 * scripts gets the type `application/octet-stream`.
 */
export function toPassiveURL(url: string): string {
  if (!isAllowedURL(url)) return url && 'about:blank'
  if (!/^data:/i.test(url) || passiveData.test(url)) return url
  const comma = url.indexOf(',')
  return `data:application/octet-stream${/;base64$/i.test(url.slice(0, comma)) ? ';base64' : ''}${url.slice(comma)}`
}
