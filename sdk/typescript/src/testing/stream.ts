import type { BatonError } from '../client.js'
import { toPayload } from '../streams/payload.js'
import type { Driver } from './driver.js'
import type { StreamRecord } from './records.js'

/**
 * The client side of a stream in a test. Incoming messages go to `received` at once. Each method resolves after the
 * hooks that it triggers have run.
 */
export class TestStream<Input = any, Output = any> {
  /** The messages that the session has sent on this stream. A test may clear this array to check only later ones. */
  readonly received: Output[]
  readonly #driver: Driver
  readonly #record: StreamRecord

  constructor(
    driver: Driver,
    record: StreamRecord,
    /** The stream's id, as handlers see it. */
    readonly id: string,
  ) {
    this.received = record.received as Output[]
    this.#driver = driver
    this.#record = record
  }

  get closed(): boolean {
    return this.#record.isClosed
  }

  /** The error with which the stream has closed. Undefined while it is open, after a normal end, and after the test has called `close`. */
  get error(): BatonError | undefined {
    return this.#record.error
  }

  /**
   * Sends a message to the session: a string as text, bytes as binary, and anything else as JSON. If the session's
   * handler for the message throws, the stream closes, and the property `error` tells why.
   */
  async send(message: Input): Promise<void> {
    const { field, content } = toPayload(message)
    const command = { op: 'send_stream', stream: this.#record.number, format: field === 'value' ? undefined : field }
    await this.#driver.request(command, field === 'value' ? content : JSON.stringify(content))
  }

  /** Tells the session that the tab will send no more messages on this stream. */
  end(): Promise<void> {
    return this.#driver.request({ op: 'end_stream', stream: this.#record.number })
  }

  /** Closes the stream from the tab's side, in both directions. The session sees the reason `cancelled`. */
  close(): Promise<void> {
    return this.#driver.request({ op: 'close_stream', stream: this.#record.number })
  }
}
