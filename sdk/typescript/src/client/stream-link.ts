// The client's side of the protocol of streams. worker/internal/streams/DESIGN.md describes both sides.
import { noBytes } from './bytes.js'
import { BatonError, errorOf } from './errors.js'
import type { Fields, Frame } from './frames.js'
import type { Login } from './login.js'
import type { Channel } from './socket.js'
import { inputBytesMax, inputEnd, StreamInput, type StreamMessage, StreamOutput } from './stream-pieces.js'
import { now, waitAtMost } from './time.js'

/** For how long after a stream's last frame the client expects another. */
const activeMs = 10_000

/**
 * How long the client keeps trying to close a stream. After this time, the nodes themselves end the streams of a
 * disconnected client.
 */
const absenceMs = 60_000
/** The WebSocket close code for a user who navigates away from the page. */
const goingAway = 1001

/** The value of the protocol's enum StreamEnd.Reason for a cancelled stream. */
const cancelled = 2

/** How a stream has ended. */
export interface StreamEnd {
  /** The error that ended the stream. Undefined if and only if the stream ended normally, with the reason `done`. */
  error?: unknown
  /**
   * A value of the protocol's enum StreamEnd.Reason. Undefined if the cause lies outside the stream, such as the end of
   * the session.
   */
  reason?: number
  /** The close code and the text that the closing side has chosen. */
  status?: number
  text?: string
}

/** Returns the StreamEnd for a stream that is cancelled because its page leaves the session. */
export const detachedEnd = (): StreamEnd => ({
  error: new BatonError('cancelled', 'the page has left the session'),
  reason: cancelled,
})

const closedError = () => new BatonError('cancelled', 'the page has closed the stream')

/**
 * The client's protocol state for one stream. It resumes the stream after each reconnect, also to another node, until
 * the session has confirmed that the stream is closed.
 */
export class StreamLink {
  id: string | undefined
  /** How the stream has ended. Once this is set, no more messages arrive, but unread messages may remain. */
  end: StreamEnd | undefined
  readonly input = new StreamInput((number, message) => this.#isLeaving || this.#transmit({ number, message }))
  readonly #output = new StreamOutput()
  readonly #readers: (() => void)[] = []
  readonly #withdrawal = new AbortController()
  #isOpenSent = false
  #getChannel: (() => Channel | undefined) | undefined
  #messageCount = 0
  #hasInputEnded = false
  /**
   * The close code and text to send to the session. Once this is set, the page closes the stream as soon as all its
   * messages are acknowledged.
   */
  #farewell: { status?: number; text?: string } | undefined
  #isLeaving = false
  #receivedAt = now()
  #resolveOpened!: () => void
  #rejectOpened!: (error: unknown) => void
  #resolveReleased!: () => void

  readonly opened = new Promise<void>((resolve, reject) => {
    this.#resolveOpened = resolve
    this.#rejectOpened = reject
  })
  /**
   * Resolves when the stream no longer needs the connection to its session: the session has confirmed the close, or the
   * client has given up.
   */
  readonly released = new Promise<void>(resolve => {
    this.#resolveReleased = resolve
  })

  constructor(
    private readonly login: Login,
    private readonly signal?: AbortSignal,
  ) {
    this.opened.catch(() => {}) // avoids an unhandled rejection; reading the stream reports the same error
    signal?.addEventListener('abort', this.#onAbort)
    globalThis.addEventListener?.('pagehide', this.#onPageHide)
  }

  /** Whether the stream waits for the session's node to acknowledge a message or the close, or to send more. */
  get isWaiting(): boolean {
    return !this.input.isEmpty || this.#isLeaving || now() - this.#receivedAt < activeMs
  }

  /**
   * A signal that aborts if the page closes the stream before the opening call is sent. That call is then never sent.
   */
  get withdrawn(): AbortSignal {
    return this.#withdrawal.signal
  }

  /** Records whether the owner may have the call that opens the stream. If so, the page needs the stream's id to leave it. */
  markOpenSent(isSent: boolean): void {
    this.#isOpenSent = isSent
    if (isSent || !this.#isLeaving) return
    this.#withdrawal.abort()
    this.#release()
    this.cancel({ error: closedError(), reason: cancelled })
  }

  /**
   * Starts the stream once `id`, the reply of the opening call, resolves. `getChannel` returns the channel to the
   * session's node, or undefined while there is none.
   */
  open(id: Promise<string | undefined>, getChannel: () => Channel | undefined): void {
    this.#getChannel = getChannel
    id.then(
      id => {
        this.id = id
        this.#resolveOpened()
        this.follow()
      },
      error => this.withdrawn.aborted || this.drop(error),
    )
  }

  /**
   * Starts or resumes the stream on the current channel: asks the node for the messages that the client has not
   * received, and sends all of the client's unacknowledged messages again.
   */
  follow(): void {
    this.#transmit()
    this.input.resend()
  }

  receive({ taken, first, pieces, end, released, ackWanted }: Frame<'streamOutput'>): void {
    this.#receivedAt = now()
    this.input.acknowledge(taken)
    try {
      if (!this.end) this.#output.add(first, pieces)
    } catch (error) {
      this.cancel({ error })
    }
    if (released) this.#release()
    if (ackWanted && this.#output.hasUnacknowledged) this.#transmit()
    if (end) {
      const error = end.code ? errorOf(end) : undefined
      this.cancel({ error, reason: end.reason, status: end.status, text: error?.message ?? end.message })
    }
    this.#proceed()
  }

  /** Queues a message, and resolves when the message fits the flow-control window. */
  async send(format: number, payload: Uint8Array): Promise<void> {
    if (this.end || this.#farewell || this.#hasInputEnded) throw this.#sendError()
    if (payload.length > inputBytesMax)
      throw new BatonError('value_too_large', `a message has at most ${inputBytesMax} bytes: send it in parts`)
    if (format !== inputEnd) this.#messageCount++
    else this.#hasInputEnded = true
    return this.input.add(format, payload)
  }

  endInput(): void {
    this.send(inputEnd, noBytes).catch(() => {}) // fails only if sending has already ended, which is harmless
  }

  /** Resolves to the next message, or to undefined after the last. It throws after an abort and after a logout. */
  async read(): Promise<StreamMessage | undefined> {
    for (;;) {
      this.signal?.throwIfAborted()
      this.login.check()
      const message = this.#output.read()
      if (this.#output.isReportDue) this.#transmit()
      if (message || this.end) return message
      await new Promise<void>(resolve => this.#readers.push(resolve))
    }
  }

  /** Throws unless the stream has ended cleanly, and all its messages were read. */
  checkEnd(): void {
    const { error } = this.end!
    if (error !== undefined) throw error
    if (this.#output.hasDiscarded) throw closedError()
  }

  /**
   * Closes the stream once the queued messages are delivered, with an optional WebSocket close code and reason.
   * Resolves to true if the session has confirmed that it handled all of the client's messages.
   */
  async close(status?: number, text?: string): Promise<boolean> {
    this.#farewell ??= { status, text }
    this.#output.discard()
    this.#proceed()
    if (this.withdrawn.aborted) this.cancel({ error: closedError(), reason: cancelled })
    if (!(await waitAtMost(absenceMs, this.released)))
      this.cancel({ error: new BatonError('deadline_exceeded', `the stream has not closed within ${absenceMs} ms`) })
    return this.input.taken >= this.#messageCount
  }

  /**
   * Ends the stream without waiting for queued messages, and tells the session. If the stream has ended already, its
   * first `end` is kept.
   */
  cancel(end: StreamEnd): void {
    this.end ??= end
    this.#rejectOpened(this.end.error)
    this.input.fail(this.#sendError())
    this.#leave()
    this.#proceed()
  }

  /** Ends the stream locally, without telling the session. Used when the session cannot be reached. */
  drop(error: unknown): void {
    this.#release()
    this.cancel({ error })
  }

  #sendError(): unknown {
    return this.end?.error ?? new BatonError('stream_ended', 'the stream takes no more messages: open another')
  }

  /**
   * Runs after each change of state: completes a pending close, sends a flow-control report if one is due, and wakes
   * the readers.
   */
  #proceed(): void {
    if (this.#farewell && this.input.isEmpty) this.#leave()
    if (this.#output.isReportDue) this.#transmit()
    for (const wake of this.#readers.splice(0)) wake()
  }

  #leave(): void {
    if (this.#isLeaving) return
    this.#isLeaving = true
    if (!this.#isOpenSent) {
      this.#withdrawal.abort()
      return this.#release()
    }
    this.#transmit()
    void waitAtMost(absenceMs, this.released).then(() => this.#release())
  }

  #release(): void {
    this.#getChannel = undefined
    this.signal?.removeEventListener('abort', this.#onAbort)
    globalThis.removeEventListener?.('pagehide', this.#onPageHide)
    this.#resolveReleased()
  }

  /**
   * Sends a StreamInput frame with the flow-control state and an optional message. Does nothing while disconnected;
   * `follow` sends both after the reconnect.
   */
  #transmit(message?: Fields<'streamInput'>): void {
    if (!this.id) return
    this.#getChannel?.()?.send('streamInput', {
      stream: this.id,
      ...this.#output.report(),
      ...message,
      ...(this.#isLeaving && { leave: true, ...this.#farewell }),
    })
  }

  readonly #onAbort = () => this.cancel({ error: this.signal!.reason })

  // Closes the stream when the user navigates away. The application is told from a timer, which fires only if the page
  // returns from the back/forward cache. If it were told at once, it might open another stream while the page unloads.
  readonly #onPageHide = () => {
    this.#farewell ??= { status: goingAway }
    this.#leave()
    const error = new BatonError('stream_lost', 'the user has left the page: open another stream')
    setTimeout(() => this.cancel({ error, status: goingAway }), 0)
  }
}
