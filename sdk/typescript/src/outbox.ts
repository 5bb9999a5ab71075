import type WebSocket from 'ws'

// The maximum length of a batch of messages, in characters. In UTF-8, such a batch stays below the protocol's limit of
// 8 MiB.
const maxBatchLength = 1 << 20

/** The methods with which a Dispatcher sends messages to its node. */
export type Sender = Pick<Outbox, 'send' | 'written'>

/** Joins the protocol messages of one turn of the event loop into one WebSocket message. */
export class Outbox {
  #batch = ''
  #scheduled = false

  constructor(private readonly socket: WebSocket) {}

  /** Queues a protocol message, given as JSON text. */
  send(message: string): void {
    if (this.#batch.length + message.length > maxBatchLength) this.flush()
    this.#batch += this.#batch ? ',' + message : message
    if (this.#scheduled) return
    this.#scheduled = true
    setImmediate(this.#flushScheduled)
  }

  /** Writes the queued messages now. `callback` runs when the operating system has them, or the socket has closed. */
  flush(callback?: () => void): void {
    const batch = this.#batch
    this.#batch = ''
    if (batch && this.socket.readyState === this.socket.OPEN) this.socket.send(`[${batch}]`, callback)
    else callback?.()
  }

  written(): Promise<void> {
    return new Promise(resolve => this.flush(() => resolve()))
  }

  readonly #flushScheduled = () => {
    this.#scheduled = false
    this.flush()
  }
}
