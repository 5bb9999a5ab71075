// Collects a handler's operations on streams, and encodes them as the field `streams` of the `result` message.
import { AppError, toFailure } from '../errors.js'
import { withMember } from '../json.js'
import type { Failure } from '../protocol.js'
import { InvalidValueError, LimitError } from '../refusals.js'
import { encodePayload, type Payload } from './payload.js'

const maxSends = 4096
/**
 * The limits on the bytes that one handler sends on streams. The first counts equal payloads once, and the second
 * counts every send.
 */
const maxDistinctBytes = 3 << 20
const maxExpandedBytes = 16 << 20
const maxDataBytes = 4 << 10
const maxTextBytes = 256

/** How a handler closes a stream: with an optional WebSocket close code and reason, or with an error. */
export interface Closing {
  status?: number | undefined
  text?: string | undefined
  error?: Failure
}

/**
 * Returns the Closing for a stream that ends without an error. Throws for a status or text that a WebSocket could not
 * carry (RFC 6455, section 7.4).
 */
export function cleanClosing(status: number | undefined, text: string | undefined): Closing {
  const isIn = (first: number, last: number) => Number.isInteger(status) && first <= status! && status! <= last
  if (status !== undefined && !isIn(1000, 1003) && !isIn(1007, 1014) && !isIn(3000, 4999))
    throw new InvalidValueError(`invalid status ${status}: use 1000 to 1003, 1007 to 1014, or 3000 to 4999`)
  if (text !== undefined && typeof text !== 'string') throw new InvalidValueError('the text of close is not a string')
  if (text && Buffer.byteLength(text) > maxTextBytes)
    throw new LimitError(`the text of close exceeds ${maxTextBytes} bytes`)
  return { status, text: text || undefined }
}

/** Returns the Closing for a stream that fails. `error` is an Error, or the `error` of a task's outcome. */
export function failedClosing(error: Error | Failure): Closing {
  if (!(error instanceof Error) && typeof error?.code !== 'string')
    throw new InvalidValueError("fail needs an Error, such as new AppError('sold_out')")
  const { code, message } = toFailure(error instanceof Error ? error : new AppError(error.code, error.message), true)
  return { error: { code, message } }
}

/**
 * Collects what one handler does to streams: sending messages, setting `data`, and closing. A message that is sent
 * several times is encoded only once.
 */
export class Operations {
  #sends = 0
  /**
   * The total size of the messages that the handler has sent. A message that goes to several streams counts each time.
   */
  #expandedBytes = 0
  #distinctBytes = 0
  readonly #list: string[] = []
  /**
   * For each distinct message, by format and content, the index in `#list` of the operation that first sent it. Later
   * sends refer to that index instead of repeating the content.
   */
  readonly #indexes: Record<Payload['field'], Map<string, number>> = {
    value: new Map(),
    text: new Map(),
    bytes: new Map(),
  }
  readonly #closings = new Map<string, Closing>()

  /**
   * Adds a message for the stream `id`. Throws a RangeError, and adds nothing, if the handler would exceed the limit on
   * the number or the total size of its messages.
   */
  send(id: string, payload: Payload): void {
    const indexes = this.#indexes[payload.field]
    const same = indexes.get(payload.content)
    if (this.#sends === maxSends)
      throw new LimitError(`a handler sends at most ${maxSends} messages on streams: join them, or send from a task`)
    if (same === undefined && this.#distinctBytes + payload.bytes > maxDistinctBytes)
      throw new LimitError("a handler's messages on streams have at most 3 MiB: send the rest from a task or an alarm")
    if (this.#expandedBytes + payload.bytes > maxExpandedBytes)
      throw new LimitError(
        "a handler's messages have at most 16 MiB, counted for each stream: send them to fewer streams",
      )
    let member = `"same":${same}`
    if (same === undefined) {
      member = encodePayload(payload)
      indexes.set(payload.content, this.#list.length)
      this.#distinctBytes += payload.bytes
    }
    this.#sends++
    this.#expandedBytes += payload.bytes
    this.#list.push(`{"op":"send","id":${JSON.stringify(id)},${member}}`)
  }

  /** Replaces the `data` of the stream `id`, or removes it if `json` is undefined. */
  setData(id: string, json: string | undefined): void {
    if (json !== undefined && Buffer.byteLength(json) > maxDataBytes)
      throw new LimitError(`the data of a stream exceeds ${maxDataBytes} bytes: keep the rest in the state or a map`)
    this.#list.push(withMember({ op: 'data', id }, 'value', json))
  }

  /** Closes the stream `id`. If a run closes a stream several times, only the first call counts. */
  close(id: string, closing: Closing): void {
    if (!this.isClosed(id)) this.#closings.set(id, closing)
  }

  isClosed(id: string): boolean {
    return this.#closings.has(id)
  }

  /** Returns the operations as JSON texts. The closings come last, because all others need an open stream. */
  encode(): string[] {
    return [
      ...this.#list,
      ...[...this.#closings].map(([id, closing]) => JSON.stringify({ op: 'close', id, ...closing })),
    ]
  }
}
