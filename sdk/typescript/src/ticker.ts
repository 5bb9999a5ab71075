import type { Clock } from './clock.js'

interface Rate {
  readonly ticks: Set<() => void>
  stopTimer?: () => void
}

/**
 * Calls functions at fixed rates. Functions with the same rate share a timer, so that the signals that they send go out
 * in one WebSocket message.
 */
export class Ticker {
  readonly #rates = new Map<number, Rate>()

  constructor(private readonly clock: Clock) {}

  /** Calls `tick` `hz` times a second, until the returned function is called. */
  add(hz: number, tick: () => void): () => void {
    const rate = this.#rates.get(hz) ?? this.#start(hz)
    rate.ticks.add(tick)
    return () => {
      if (!rate.ticks.delete(tick) || rate.ticks.size > 0) return
      rate.stopTimer?.()
      this.#rates.delete(hz)
    }
  }

  // Starts the timer for all functions that run `hz` times a second. A late tick does not delay the next one, and ticks
  // that are a whole period late are skipped.
  #start(hz: number): Rate {
    const periodMs = 1000 / hz
    const rate: Rate = { ticks: new Set() }
    let dueAt = this.clock.now()
    const schedule = () => {
      const now = this.clock.now()
      dueAt += periodMs * Math.max(1, Math.ceil((now - dueAt) / periodMs))
      rate.stopTimer = this.clock.setTimer(dueAt - now, () => {
        schedule()
        for (const tick of rate.ticks) tick()
      })
    }
    schedule()
    this.#rates.set(hz, rate)
    return rate
  }
}
