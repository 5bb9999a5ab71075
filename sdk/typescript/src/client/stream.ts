import { toBytes, toText } from './bytes.js'
import type { BatonError } from './errors.js'
import type { StreamLink } from './stream-link.js'
import { binary, json, text } from './stream-pieces.js'
import { copyBytes, decodeReply, encodeJSON, isBinary } from './values.js'

/**
 * A stream between this tab and a session's handlers. Each message takes effect once and in order, even across deploys,
 * crashes, and moves of the session to another node. `In` is what the client sends, and `Out` what it gets.
 */
export class Stream<In = any, Out = any> implements AsyncIterable<Out> {
  readonly #link: StreamLink

  /** Applications do not call this constructor. Use `session.stream`. */
  constructor(link: StreamLink) {
    this.#link = link
  }

  // This tag keeps Vue from wrapping the object in a proxy, through which private fields cannot be accessed.
  get [Symbol.toStringTag](): string {
    return 'Stream'
  }

  /** The id under which handlers know the stream. It is undefined until the stream has opened. */
  get id(): string | undefined {
    return this.#link.id
  }

  /**
   * Resolves when the stream's `open` hook in the app has succeeded, and rejects if the stream does not open. You can
   * send and read without waiting for it.
   */
  get opened(): Promise<void> {
    return this.#link.opened
  }

  /**
   * Sends a string as text, an ArrayBuffer or a view of one as bytes, and anything else as JSON. It resolves when the
   * message is queued, and waits only while 256 KiB of earlier messages are unacknowledged.
   *
   * It fails with a TypeError for a value that JSON or UTF-8 cannot represent exactly, and with `value_too_large` above
   * 1,000 KiB; the stream then goes on. After `end`, `close` or the stream's end, it fails with the stream's error or
   * `stream_ended`.
   */
  async send(message: In): Promise<void> {
    if (isBinary(message)) return this.#link.send(binary, copyBytes(message))
    if (message === undefined) throw new TypeError('a message cannot be undefined: send null')
    if (typeof message !== 'string') return this.#link.send(json, encodeJSON(message))
    if (/\p{Surrogate}/u.test(message)) throw new TypeError('the text has a lone surrogate: send it as bytes')
    return this.#link.send(text, toBytes(message))
  }

  /**
   * Tells the session that the client will send no more messages. The hook `end` runs after the earlier messages, and
   * the client can continue to read.
   */
  end(): void {
    this.#link.endInput()
  }

  /**
   * Drops the unread messages, waits until the session has handled the messages already sent, and closes the stream. It
   * never fails, and takes at most 60 seconds. It resolves to false if the session has not confirmed all sent messages.
   */
  close(): Promise<boolean> {
    return this.#link.close()
  }

  /**
   * Yields the session's messages: a string for text, a Uint8Array for bytes, and the value for JSON. Leaving the loop
   * closes the stream. The loop ends without an error only if a handler has closed the stream, after all its messages.
   * Otherwise it throws a BatonError, or the reason of the stream's signal.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Out, void> {
    try {
      for (let message; (message = await this.#link.read());) {
        const { format, payload } = message
        yield format === binary ? payload : format === text ? toText(payload) : decodeReply(payload)
      }
      this.#link.checkEnd()
    } finally {
      void this.close()
    }
  }
}

/** The type CloseEvent, which the types of Node.js do not declare under that name. */
type WebSocketCloseEvent = Parameters<NonNullable<WebSocket['onclose']>>[0]

/**
 * The result of `session.webSocket`. Its event `close` also has the error with which the stream has ended, if there is
 * one. The close code is:
 *
 * - the code that a handler or you have passed to `close`, or else 1000
 * - 1006 if the stream does not open, for a reason other than those of 1008
 * - 1008 if the session or the access has ended, or the hook `open` has thrown an AppError
 * - 1011 if a hook has failed, or a handler has failed the stream
 * - 1012 for `stream_lost`, and 1013 for `stream_too_slow`
 */
export interface SessionWebSocket extends WebSocket {
  onclose: ((this: WebSocket, event: WebSocketCloseEvent & { readonly error?: BatonError }) => any) | null
}
