import type { BatonError } from '../client.js'
import { toPayload } from '../streams/payload.js'
import type { Driver } from './driver.js'
import type { StreamRecord } from './records.js'

/** A tab's end of a stream. It reads each message at once. Each method resolves when the hooks that it has caused have run. */
export class TestStream<Input = any, Output = any> {
  /** The messages that have arrived. A test may empty the list. */
  readonly received: Output[]
  readonly #driver: Driver
  readonly #record: StreamRecord

  constructor(
    driver: Driver,
    record: StreamRecord,
    /** The id that handlers see. */
    readonly id: string,
  ) {
    this.received = record.received as Output[]
    this.#driver = driver
    this.#record = record
  }

  get closed(): boolean {
    return this.#record.isClosed
  }

  /** Why the stream has closed. It is undefined after a clean end, and after `close`. */
  get error(): BatonError | undefined {
    return this.#record.error
  }

  /** Sends a string as text, bytes as binary, and anything else as JSON. If the hook fails, the stream closes with `error`. */
  async send(message: Input): Promise<void> {
    const { field, content } = toPayload(message)
    const command = { op: 'send_stream', stream: this.#record.number, format: field === 'value' ? undefined : field }
    await this.#driver.request(command, field === 'value' ? content : JSON.stringify(content))
  }

  /** Ends the tab's messages. */
  end(): Promise<void> {
    return this.#driver.request({ op: 'end_stream', stream: this.#record.number })
  }

  /** Closes the stream as `cancelled`. */
  close(): Promise<void> {
    return this.#driver.request({ op: 'close_stream', stream: this.#record.number })
  }
}
