/** Calls functions at fixed rates. All of one rate share a timer, so that their signals share a message. */
export class Ticker {
  readonly #rates = new Map<number, { ticks: Set<() => void>; timer?: ReturnType<typeof setTimeout> }>()

  /** Returns a function that ends the calls. */
  add(hz: number, tick: () => void): () => void {
    const rate = this.#rates.get(hz) ?? this.#start(hz)
    rate.ticks.add(tick)
    return () => {
      if (!rate.ticks.delete(tick) || rate.ticks.size > 0) return
      clearTimeout(rate.timer)
      this.#rates.delete(hz)
    }
  }

  // A late tick does not delay the next. Ticks that are a whole period late are left out.
  #start(hz: number) {
    const periodMs = 1000 / hz,
      rate: { ticks: Set<() => void>; timer?: ReturnType<typeof setTimeout> } = { ticks: new Set() }
    let dueAt = performance.now()
    const schedule = () => {
      const now = performance.now()
      dueAt += periodMs * Math.max(1, Math.ceil((now - dueAt) / periodMs))
      rate.timer = setTimeout(() => {
        schedule()
        for (const tick of rate.ticks) tick()
      }, dueAt - now)
    }
    schedule()
    this.#rates.set(hz, rate)
    return rate
  }
}
