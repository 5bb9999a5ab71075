// The messages of a stream in both directions, and their flow control. The sizes are those of internal/wire/stream.go.
import { join } from './bytes.js'
import { BatonError } from './errors.js'

/**
 * The message formats. A message is sent in one or more pieces, and the first byte of each piece is its format.
 * `inputEnd` marks the end of the client's messages.
 */
export const json = 0,
  text = 1,
  binary = 2,
  inputEnd = 3
/** This bit of a piece's first byte is set if its message continues in the next piece. */
const continues = 0x80

export const inputBytesMax = 1000 << 10
const outputBytesMax = 32 << 20
const inputWindow = 256 << 10
const inputMessagesMax = 256
const ackBytes = 32 << 10
const unreadBytesMax = 1 << 20

/** Returns how many bytes a piece of a message counts for in flow control: its length plus a fixed overhead. */
const costOf = (piece: Uint8Array) => piece.length + 128

/** Buffers the messages that the page sends on a stream, until the session has acknowledged them. */
export class StreamInput {
  /** How many of the client's messages the session has handled and acknowledged. */
  taken = 0
  takenBytes = 0
  /** The unacknowledged messages that fit the flow-control window, oldest first. */
  readonly #window: Uint8Array[] = []
  #windowCost = 0
  readonly #waiting: { piece: Uint8Array; resolve(): void; reject(error: unknown): void }[] = []

  constructor(private readonly transmit: (number: number, piece: Uint8Array) => void) {}

  get isEmpty(): boolean {
    return this.#window.length === 0
  }

  /** Adds a copy of a message, and resolves when the message fits the flow-control window. */
  add(format: number, payload: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ piece: join([[format], payload]), resolve, reject })
      this.#fillWindow()
    })
  }

  /**
   * Drops the acknowledged messages, and sends waiting ones. `taken` is the total number of messages that the session
   * has handled.
   */
  acknowledge(taken: number): void {
    for (const piece of this.#window.splice(0, taken - this.taken)) {
      this.taken++
      this.takenBytes += piece.length - 1
      this.#windowCost -= costOf(piece)
    }
    this.#fillWindow()
  }

  resend(): void {
    this.#window.forEach((piece, i) => this.transmit(this.taken + i + 1, piece))
  }

  /** Rejects the messages that still wait for room in the flow-control window. */
  fail(error: unknown): void {
    for (const { reject } of this.#waiting.splice(0)) reject(error)
  }

  get #isFull(): boolean {
    return this.#windowCost >= inputWindow || this.#window.length >= inputMessagesMax
  }

  #fillWindow(): void {
    for (let next; !this.#isFull && (next = this.#waiting.shift());) {
      this.#windowCost += costOf(next.piece)
      this.#window.push(next.piece)
      this.transmit(this.taken + this.#window.length, next.piece)
      next.resolve()
    }
  }
}

export interface StreamMessage {
  format: number
  payload: Uint8Array<ArrayBuffer>
}

/** Reassembles the session's messages from their pieces, and buffers the messages until the application reads them. */
export class StreamOutput {
  /** True if a message was discarded, so that the application has not seen the whole stream. */
  hasDiscarded = false
  #isDiscarding = false
  #received = 0
  #unacknowledgedCost = 0
  #parts: Uint8Array[] = []
  #partsBytes = 0
  #unread: StreamMessage[] = []
  #unreadCost = 0
  #reportedPause = false

  /**
   * Whether the client should send its flow-control state to the node now: many received bytes are unacknowledged, or
   * the node must pause or resume sending.
   */
  get isReportDue(): boolean {
    return this.#unacknowledgedCost >= ackBytes || this.#isPaused !== this.#reportedPause
  }

  get hasUnacknowledged(): boolean {
    return this.#unacknowledgedCost > 0
  }

  get #isPaused(): boolean {
    return this.#unreadCost >= (this.#reportedPause ? unreadBytesMax / 2 : unreadBytesMax)
  }

  /**
   * Returns the flow-control state, which the caller must send to the node: how many message pieces have arrived, and
   * whether the node should pause sending. Marks that state as reported.
   */
  report(): { received: number; paused: boolean } {
    this.#unacknowledgedCost = 0
    this.#reportedPause = this.#isPaused
    return { received: this.#received, paused: this.#reportedPause }
  }

  /**
   * Adds received pieces of messages, which are numbered from `first`, and skips duplicates. Throws a BatonError if a
   * piece is missing or a message is too large.
   */
  add(first: number, pieces: Uint8Array[]): void {
    for (const [i, piece] of pieces.entries()) {
      if (first + i > this.#received + 1) throw new BatonError('stream_lost', 'the session has lost a message')
      // A duplicate must be acknowledged too, because it takes up room in the sending node's flow-control window.
      this.#unacknowledgedCost += costOf(piece)
      if (first + i > this.#received) this.#addNext(piece)
    }
  }

  /** Removes the oldest unread message, and returns it. */
  read(): StreamMessage | undefined {
    const message = this.#unread.shift()
    if (message) this.#unreadCost -= costOf(message.payload)
    return message
  }

  /** Drops the unread messages, and all that follow. */
  discard(): void {
    this.#isDiscarding = true
    while (this.read()) this.hasDiscarded = true
  }

  #addNext(piece: Uint8Array): void {
    const format = piece[0]!
    this.#received++
    this.#parts.push(piece.subarray(1))
    this.#partsBytes += piece.length - 1
    if (this.#partsBytes > outputBytesMax)
      throw new BatonError('value_too_large', `a message has at most ${outputBytesMax} bytes`)
    if (format & continues) return
    const payload = join(this.#parts.splice(0))
    this.#partsBytes = 0
    this.#unread.push({ format, payload })
    this.#unreadCost += costOf(payload)
    if (this.#isDiscarding) this.discard()
  }
}
