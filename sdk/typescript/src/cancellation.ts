import { runHasEnded } from './strays.js'

/**
 * Tells a running handler or task to stop. An AbortController is costly, so one is created only when `signal` is first
 * read.
 */
export class Cancellation {
  #controller: AbortController | undefined
  #reason: Error | undefined

  get cancelled(): boolean {
    return this.#reason !== undefined
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    if (this.#reason) this.#controller.abort(this.#reason)
    return this.#controller.signal
  }

  cancel(why: string): void {
    this.#reason ??= runHasEnded(new DOMException(why, 'AbortError'))
    this.#controller?.abort(this.#reason)
  }
}
