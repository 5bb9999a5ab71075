import { pause } from './pause.js'

/**
 * How many documents may sync over one client's WebSocket. The connection multiplexes at most 480 streams. Each
 * document takes three, and the rest is left for the page's other sessions.
 */
const placesMax = 128

/** The minimum interval between a client's HTTP polls, because a node authorizes a user at most 100 times a second. */
const turnMs = 25

/**
 * The limit on concurrent HTTP requests. Over HTTP/1.1 a browser has six connections to a host, and a request that
 * waits for a free one could time out and be repeated.
 */
const requestsMax = 4

const all = new WeakMap<object, Places>()

/**
 * Limits how many Yjs documents sync over one client's WebSocket at a time. Each such document holds one of `placesMax`
 * places. The other documents poll over HTTP, and this class throttles their requests.
 */
export class Places {
  #taken = 0
  #lastTurnAt = -Infinity
  #requests = 0
  readonly #waiting = { write: [] as (() => void)[], read: [] as (() => void)[] }

  static of(client: object): Places {
    return all.get(client) ?? all.set(client, new Places()).get(client)!
  }

  get hasFree(): boolean {
    return this.#taken < placesMax
  }

  /**
   * Reserves capacity for one more document to sync over the client's WebSocket. Returns a function that releases the
   * reservation, or undefined if `placesMax` documents already use the WebSocket.
   */
  take(): (() => void) | undefined {
    if (!this.hasFree) return undefined
    this.#taken++
    return () => void this.#taken--
  }

  /**
   * Waits until a document may send its next HTTP poll, so that the polls of one client are at least `turnMs`
   * milliseconds apart. Throws if the signal aborts.
   */
  async waitForTurn(signal: AbortSignal): Promise<void> {
    const now = performance.now()
    this.#lastTurnAt = Math.max(now, this.#lastTurnAt + turnMs)
    await pause(this.#lastTurnAt - now, signal)
    signal.throwIfAborted()
  }

  /** Calls `send` once fewer than `requestsMax` HTTP requests are in flight. Waiting writes go before waiting reads. */
  async request<T>(kind: 'write' | 'read', send: () => Promise<T>): Promise<T> {
    const waiting = this.#waiting
    if (this.#requests < requestsMax) this.#requests++
    else await new Promise<void>(begin => waiting[kind].push(begin))
    try {
      return await send()
    } finally {
      const beginNext = waiting.write.shift() ?? waiting.read.shift()
      if (beginNext) beginNext()
      else this.#requests--
    }
  }
}
