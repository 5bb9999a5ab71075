import type { Clock } from '../clock.js'

interface Timer {
  dueUs: number
  run(): void
}

/** The virtual clock of a test cluster. It holds the time that the test engine last reported, and the apps' timers. */
export class VirtualClock implements Clock {
  nowUs = 0
  /** The pending timers, earliest first. */
  #timers: Timer[] = []

  now(): number {
    return this.nowUs / 1000
  }

  setTimer(ms: number, run: () => void): () => void {
    const timer = { dueUs: this.nowUs + Math.round(ms * 1000), run }
    this.#timers = [...this.#timers, timer].sort((a, b) => a.dueUs - b.dueUs)
    return () => {
      this.#timers = this.#timers.filter(other => other !== timer)
    }
  }

  /** When the next timer is due, in microseconds of virtual time. Undefined if no timer is set. */
  get nextUs(): number | undefined {
    return this.#timers[0]?.dueUs
  }

  /** Runs the next timer if it is due, and reports whether it was. */
  runDueTimer(): boolean {
    const isDue = (this.nextUs ?? Infinity) <= this.nowUs
    if (isDue) this.#timers.shift()!.run()
    return isDue
  }
}
