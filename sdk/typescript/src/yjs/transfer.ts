import type { Session, WriteOptions } from '../client.js'
import type { Places } from './places.js'
import {
  type Cursor,
  fromBase64,
  join,
  type Part,
  pieceBytes,
  type Protocol,
  type ReadRequest,
  type Receipt,
  type Terms,
  toBase64,
} from './protocol.js'

export interface Download {
  updates: Uint8Array[]
  /** Where a later download continues. */
  cursor: Cursor | undefined
  /**
   * The id of the last push before the download began. Reading `pushes` from this id also reveals a restore during the
   * download.
   */
  lastPush: string
}

/**
 * Sends and downloads updates of any size between a page and its session. With `http`, requests use HTTP instead of the
 * WebSocket.
 */
export class Transfer {
  constructor(
    private readonly session: Session<Protocol>,
    private readonly schemaVersion: number,
    private readonly http: Places | undefined,
  ) {}

  /**
   * Reads the document from `cursor` on, or from the beginning. `accept` gets the document's settings from each reply,
   * and may throw.
   */
  async download(cursor: Cursor | undefined, signal: AbortSignal, accept: (terms: Terms) => void): Promise<Download> {
    const updates: Uint8Array[] = []
    for (let pieces: Uint8Array[] = [], lastPush: string | undefined; ;) {
      const reply = await this.#read(cursor, signal),
        part = reply.value
      lastPush ??= reply.lastPush
      accept(part)
      for (const { blob, piece, isLast, data } of part.pieces) {
        // A new blob begins. Drop the pieces of the previous one, which is incomplete if a compaction has replaced it.
        if (piece === 0) pieces = []
        pieces.push(fromBase64(data))
        if (isLast) updates.push(join(pieces))
        cursor = { blob, piece: piece + 1 }
      }
      if (part.tail) return { updates: [...updates, ...part.tail.map(fromBase64)], cursor, lastPush }
    }
  }

  async readLastPush(signal: AbortSignal): Promise<string> {
    return (await this.#read({ isProbe: true }, signal)).lastPush
  }

  /** Sends an update, and resolves to whether it is saved. If not, it must be sent again later. */
  async send(update: Uint8Array, signal: AbortSignal): Promise<boolean> {
    const { session, schemaVersion } = this
    if (update.length <= pieceBytes) {
      const data = toBase64(update),
        write = schemaVersion > 0 ? { update: data, schemaVersion } : data
      return !(await this.#request('write', options => session.call('yjs.write', write, options))).later
    }
    for (let at = 0, receipt: Receipt = {}; at < update.length; at += pieceBytes) {
      if (signal.aborted) return false
      const piece = {
        id: receipt.id,
        bytes: update.length,
        offset: at,
        data: toBase64(update.subarray(at, at + pieceBytes)),
        schemaVersion,
      }
      receipt = await this.#request('write', options => session.call('yjs.upload', piece, options))
      if (receipt.later) return false
    }
    return true
  }

  #read(request: ReadRequest | undefined, signal: AbortSignal): Promise<{ value: Part; lastPush: string }> {
    return this.#request('read', options => this.session.snapshot('yjs.read', request, { ...options, signal }))
  }

  // If `http` is set, adds an idempotency key, because the client sends any call or query with a key over HTTP.
  #request<T>(kind: 'write' | 'read', send: (options: WriteOptions) => Promise<T>): Promise<T> {
    return (
      this.http?.request(kind, () => send({ idempotencyKey: crypto.getRandomValues(new Uint32Array(4)).join('-') })) ??
      send({})
    )
  }
}
