// Measures how long the runs of each user keep this thread busy. The nodes count that time towards the user's rate.
import v8 from 'node:v8'
import type { Outbox } from './outbox.js'

/** A sum of at least `reportMs` is reported at once, and a smaller one after `delayMs`. */
const reportMs = 5
const delayMs = 100

/** Gets the milliseconds that a piece of a run has taken. */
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

/** Makes the continuation of a promise count for the run that has created the promise. Waits count for nobody. */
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
    /* Other runtimes than Node.js lack these hooks. A run then counts up to its first await. */
  }
}

/** Sums up the time of the runs of one connection by account, and reports it to the node. */
export class Usage {
  readonly #unreported = new Map<number, number>()
  #timer: NodeJS.Timeout | undefined

  constructor(private readonly outbox: Pick<Outbox, 'send'>) {}

  /** Calls `run`, and counts it and its continuations for an account, until it calls `end`. */
  measure(account: number, run: (end: () => void) => void): void {
    if (!followsPromises) followPromises()
    let isEnded = false // work that a handler has left behind, such as the loop of a library, may serve other users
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
