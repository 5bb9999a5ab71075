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
  /**
   * The position reached in the stored document. Pass it to the next `download` to skip what was already read.
   * Undefined means the beginning.
   */
  cursor: Cursor | undefined
  /**
   * The id of the session's last push before the download began. A page that subscribes to the pushes after this id
   * misses no change, and also learns if the session was restored from a backup during the download.
   */
  lastPush: string
}

/**
 * Sends and downloads updates of any size between a page and its session. If the constructor gets `http`, a limiter of
 * concurrent requests, then requests use HTTP instead of the WebSocket.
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
        // Piece 0 begins the next stored update. Drop the pieces collected so far: they were either joined already, or
        // belong to an update that a compaction replaced during the download.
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

  // Runs the request `send`. If this Transfer is to use HTTP, the request is throttled, with priority for writes, and
  // gets a random idempotency key, because a key makes the client use HTTP instead of the WebSocket.
  #request<T>(kind: 'write' | 'read', send: (options: WriteOptions) => Promise<T>): Promise<T> {
    return (
      this.http?.request(kind, () => send({ idempotencyKey: crypto.getRandomValues(new Uint32Array(4)).join('-') })) ??
      send({})
    )
  }
}
