import { pause } from './pause.js'

/**
 * How many documents may share a client's WebSocket. Each takes three of its 480 streams, and the page's other sessions
 * need some too.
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
 * Hands out the limited slots (places) on a client's WebSocket to its providers. Providers without a slot take turns
 * polling over HTTP.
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

  /** Takes a slot on the WebSocket. Returns a function that releases the slot, or undefined if none is free. */
  take(): (() => void) | undefined {
    if (!this.hasFree) return undefined
    this.#taken++
    return () => void this.#taken--
  }

  /** Waits until the caller may poll, at least `turnMs` after the previous caller. Throws if the signal aborts. */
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
