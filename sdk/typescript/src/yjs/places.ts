import { pause } from './pause.js'

/** A WebSocket carries 480 streams, and a document takes three. The page's other sessions need some, too. */
const placesMax = 128

/** A node authorizes a user 100 times a second. */
const turnMs = 25

/** A browser has six connections for a host over HTTP/1.1. A request that waits for one of them would time out and be repeated. */
const requestsMax = 4

const all = new WeakMap<object, Places>()

/** Shares a client's WebSocket among its providers. Those without a place take turns to poll over HTTP. */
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

  /** Returns the function that gives the place back, or undefined if none is free. */
  take(): (() => void) | undefined {
    if (!this.hasFree) return undefined
    this.#taken++
    return () => void this.#taken--
  }

  /** It throws if the signal aborts. */
  async waitForTurn(signal: AbortSignal): Promise<void> {
    const now = performance.now()
    this.#lastTurnAt = Math.max(now, this.#lastTurnAt + turnMs)
    await pause(this.#lastTurnAt - now, signal)
    signal.throwIfAborted()
  }

  /** Makes a request over HTTP as soon as few others are under way. Writes go first. */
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
