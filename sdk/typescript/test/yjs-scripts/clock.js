import { Random } from './script.js'

/** Replaces the timers, the clocks and Math.random of the process, so that a run repeats from its seed and never waits. */
export class Clock {
  nowMs = 0
  #timers = new Set()
  #restores = []

  constructor(seed) {
    const random = new Random(~seed)
    this.#replace(Math, 'random', () => random.next())
    this.#replace(Date, 'now', () => 1.8e12 + this.nowMs)
    this.#replace(performance, 'now', () => this.nowMs)
    this.#replace(globalThis, 'setInterval', () => undefined) // only Awareness has one
    this.#replace(globalThis, 'clearTimeout', timer => this.#timers.delete(timer))
    this.#replace(globalThis, 'setTimeout', (run, ms = 0) => {
      const timer = { run, dueMs: this.nowMs + Math.ceil(ms), unref() {} }
      this.#timers.add(timer)
      return timer
    })
  }

  /** Runs the next timer, or else lets the time pass, up to `untilMs`. */
  advance(untilMs) {
    const next = [...this.#timers].reduce((first, timer) => (first.dueMs <= timer.dueMs ? first : timer), {
      dueMs: untilMs + 1,
    })
    this.nowMs = Math.max(this.nowMs, Math.min(next.dueMs, untilMs))
    if (this.#timers.delete(next)) next.run()
  }

  restore() {
    for (const restore of this.#restores) restore()
  }

  #replace(object, name, value) {
    const original = object[name]
    object[name] = value
    this.#restores.push(() => {
      object[name] = original
    })
  }
}
