// Measures how long each user's handler runs keep this thread busy. The nodes count that time towards the user's rate
// limit.
import v8 from 'node:v8'
import type { Outbox } from './outbox.js'

/**
 * A user's accumulated handler processing time is reported to the node as soon as it reaches `reportMs`, and otherwise
 * after `delayMs`.
 */
const reportMs = 5
const delayMs = 100

/** A callback that gets the duration of one synchronous part of a handler run, in milliseconds. */
type Meter = (ms: number) => void

const meterKey = Symbol('meter')
type Metered = Promise<unknown> & { [meterKey]?: Meter }

let current: Meter | undefined
let since = 0
let followsPromises = false

function switchTo(next: Meter | undefined): void {
  if (next === current) return
  const now = performance.now()
  const former = current
  const ms = now - since
  current = next
  since = now
  former?.(ms)
}

/**
 * Installs V8 hooks that charge the time of a promise's continuation to the handler run that created the promise. Time
 * spent waiting is not charged.
 */
function followPromises(): void {
  followsPromises = true
  try {
    v8.promiseHooks.createHook({
      init(promise: Metered) {
        if (current) promise[meterKey] = current
      },
      before(promise: Metered) {
        switchTo(promise[meterKey])
      },
      after() {
        switchTo(undefined)
      },
    })
  } catch {
    // Only Node.js has promise hooks. Elsewhere, a handler's time is measured only up to its first await.
  }
}

/** Adds up the processing time of one connection's handler runs for each user's account, and reports it to the node. */
export class Usage {
  readonly #unreported = new Map<number, number>()
  #timer: NodeJS.Timeout | undefined

  constructor(private readonly outbox: Pick<Outbox, 'send'>) {}

  /**
   * Calls `run`, and charges its processing time, including that of its promise continuations, to `account` until `run`
   * calls `end`.
   */
  measure(account: number, run: (end: () => void) => void): void {
    if (!followsPromises) followPromises()
    // Work that outlives the handler, such as a library's loop, does not count towards the user's rate limit, because
    // it may serve other users.
    let isEnded = false
    const meter: Meter = ms => {
      if (!isEnded) this.#add(account, ms)
    }
    const outer = current
    switchTo(meter)
    try {
      run(() => {
        if (current === meter) switchTo(undefined)
        isEnded = true
      })
    } finally {
      switchTo(outer)
    }
  }

  #add(account: number, ms: number): void {
    const sum = (this.#unreported.get(account) ?? 0) + ms
    this.#unreported.set(account, sum)
    if (sum >= reportMs) this.#report(account)
    else this.#timer ??= setTimeout(() => this.#reportAll(), delayMs).unref()
  }

  #report(account: number): void {
    this.outbox.send(`{"type":"usage","account":${account},"us":${Math.round(this.#unreported.get(account)! * 1000)}}`)
    this.#unreported.delete(account)
  }

  #reportAll(): void {
    this.#timer = undefined
    for (const account of this.#unreported.keys()) this.#report(account)
  }
}
