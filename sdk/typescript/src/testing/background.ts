import { setImmediate } from 'node:timers/promises'

/** The work that has no caller: messages, hooks, and the calls of ticks. Each step of a test waits for it, and gets its errors. */
export class Background {
  readonly #pending = new Set<Promise<unknown>>()
  readonly #errors: unknown[] = []

  start(work: Promise<unknown>): void {
    const ended: Promise<unknown> = work.catch(thrown => this.fail(thrown)).then(() => this.#pending.delete(ended))
    this.#pending.add(ended)
  }

  /** Takes an error that a node or an app would only log or keep. */
  fail(thrown: unknown): void {
    this.#errors.push(thrown)
  }

  /** Runs `work`, and then waits for all that it has caused. */
  async step<T>(work: () => T | Promise<T>): Promise<T> {
    try {
      return await work()
    } finally {
      while (this.#pending.size > 0) {
        await Promise.all(this.#pending)
        await setImmediate() // a tick that has awaited its call may make another
      }
      if (this.#errors.length > 0) throw this.#errors.splice(0)[0]
    }
  }
}
