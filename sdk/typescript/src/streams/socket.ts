import { isBinary } from '../client/values.js'
import { InvalidValueError, LimitError } from '../refusals.js'
import { cleanClosing, type Closing } from './operations.js'
import { bytesPayload, type Payload, textPayload, toBuffer, toPayload } from './payload.js'
import type { StreamSocket } from './types.js'

const maxQueuedBytes = 32 << 20
/** What a part costs beside its payload, so that empty messages are bounded too. */
const partOverheadBytes = 128
/** The length of a part in characters or bytes. It is fixed, so that equal messages have equal parts. */
const partLength = 64 << 10
/** A JSON value cannot be cut into parts, so it must fit into one commit. */
const maxValueBytes = 1 << 20

// The values of readyState.
export const open = 1
const closing = 2
export const closed = 3

/** The end of a stream whose memory is gone. The status asks a WebSocket's user to reconnect. */
export const memoryLost: Closing = { lost: true, status: 1012, text: "the session's memory was built again" }
/** The end of a stream whose definition has gained or lost `inMemory` since it opened. */
export const definitionChanged: Closing = { lost: true, status: 1012, text: "the stream's definition has changed" }

/** A queued message, or a part of one. */
export interface Part {
  readonly payload: Payload
  /** Is undefined for a whole message. */
  readonly part: 'more' | 'last' | undefined
}

/** Bounds what the sockets of an app have queued together. */
export class QueueBudget {
  readonly #queues = new Set<Socket>()
  #bytes = 0

  constructor(private readonly maxBytes: number) {}

  /** Is called after each change of a queue's size. Beyond the bound, the socket with the largest queue gives way. */
  update(socket: Socket, change: number): void {
    this.#bytes += change
    if (socket.cost > 0) this.#queues.add(socket)
    else this.#queues.delete(socket)
    if (change <= 0 || this.#bytes <= this.maxBytes) return
    const largest = [...this.#queues].reduce((a, b) => (b.cost > a.cost ? b : a))
    largest.overflow("the app's memoryBytes for all streams")
  }
}

/** The one queue of a stream with `inMemory`. Runs take its parts from the front; see sockets.ts. */
export class Socket implements StreamSocket {
  /** The queued messages that no run has taken to their end. */
  messages = 0
  /** How the stream is to close after the queued parts. */
  closing: Closing | undefined
  #readyState: 1 | 2 | 3 = open
  #parts: (Part | undefined)[] = []
  #first = 0
  #bytes = 0

  /** `onOutput` is called whenever there is something new to commit. */
  constructor(
    private readonly budget: QueueBudget,
    private readonly onOutput: () => void,
  ) {}

  get readyState(): 1 | 2 | 3 {
    return this.#readyState
  }

  get bufferedAmount(): number {
    return this.#bytes
  }

  /** The size with which the queue counts against its limits. */
  get cost(): number {
    return this.#bytes + partOverheadBytes * this.partCount
  }

  get partCount(): number {
    return this.#parts.length - this.#first
  }

  get nextPart(): Part | undefined {
    return this.#parts[this.#first]
  }

  send(message: string | ArrayBufferLike | ArrayBufferView): void {
    if (typeof message !== 'string' && !isBinary(message))
      throw new InvalidValueError('a socket sends a string or bytes: encode the message, or use send of the stream')
    if (this.#readyState === open)
      this.#add(typeof message === 'string' ? cutText(message) : cutBytes(toBuffer(message)))
  }

  /** Is `send` with the rules of `Stream.send`. */
  sendMessage(message: unknown): void {
    if (isBinary(message)) return this.send(message)
    const payload = toPayload(message)
    if (payload.field === 'text') return this.send(payload.content)
    if (payload.bytes > maxValueBytes)
      throw new LimitError('a JSON message of a stream with inMemory has at most 1 MiB: send it as a string')
    if (this.#readyState === open) this.#add([payload])
  }

  close(status?: number, text?: string): void {
    this.closeWith(cleanClosing(status, text))
  }

  closeWith(how: Closing): void {
    if (this.#readyState !== open) return
    this.#readyState = closing
    this.closing = how
    this.onOutput()
  }

  /** Drops the queue, and has the stream closed. A clean end that was queued gives way, because messages are missing. */
  abort(how: Closing): void {
    if (this.#readyState === closed) return
    this.#clear()
    this.#readyState = closing
    this.closing = how
    this.onOutput()
  }

  overflow(limit: string): void {
    const message = `the messages that wait for the client exceed ${limit}`
    this.abort({ error: { code: 'stream_too_slow', message } })
  }

  /** Is called when nothing more can be committed. */
  markClosed(): void {
    this.#clear()
    this.#readyState = closed
    this.closing = undefined
  }

  /** Removes `nextPart`. */
  shift(): void {
    const { payload, part } = this.nextPart!
    // Array.shift would copy a long queue each time.
    this.#parts[this.#first++] = undefined
    if (this.#first > this.#parts.length / 2) {
      this.#parts = this.#parts.slice(this.#first)
      this.#first = 0
    }
    this.#bytes -= payload.bytes
    if (part !== 'more') this.messages--
    this.budget.update(this, -payload.bytes - partOverheadBytes)
  }

  #add(payloads: Payload[]): void {
    const bytes = payloads.reduce((sum, payload) => sum + payload.bytes, 0)
    if (this.cost + bytes > maxQueuedBytes) return this.overflow('32 MiB')
    const last = payloads.length - 1
    for (const [i, payload] of payloads.entries())
      this.#parts.push({ payload, part: last === 0 ? undefined : i < last ? 'more' : 'last' })
    this.#bytes += bytes
    this.messages++
    this.budget.update(this, bytes + partOverheadBytes * payloads.length)
    this.onOutput()
  }

  #clear(): void {
    const { cost } = this
    this.#parts = []
    this.#first = 0
    this.#bytes = 0
    this.messages = 0
    this.budget.update(this, -cost)
  }
}

function cutText(text: string): Payload[] {
  const payloads = []
  let start = 0
  do {
    let end = start + partLength
    if (text.codePointAt(end - 1)! > 0xffff) end-- // keeps a surrogate pair together
    payloads.push(textPayload(text.slice(start, end)))
    start = end
  } while (start < text.length)
  return payloads
}

function cutBytes(bytes: Buffer): Payload[] {
  const count = Math.max(1, Math.ceil(bytes.length / partLength))
  return Array.from({ length: count }, (_, i) => bytesPayload(bytes.subarray(i * partLength, (i + 1) * partLength)))
}
