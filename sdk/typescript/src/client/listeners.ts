import type { Login } from './login.js'
import type { Listener, Sender } from './signals.js'

/**
 * Calls each listener in a separate microtask, unless it has been removed by then. A listener that throws thus stops
 * neither the other listeners nor the client.
 */
export function notify<L>(listeners: ReadonlySet<L>, call: (listener: L) => void): void {
  for (const listener of listeners) queueMicrotask(() => listeners.has(listener) && call(listener))
}

/** The listeners of a handle's signals and presence. */
export class Listeners extends Set<Listener> {
  constructor(private readonly login: Login) {
    super()
  }

  /**
   * Passes a signal or the presence list to all listeners, or just to `only`. Nothing is delivered after a logout, even
   * if it arrived earlier.
   */
  emit(name: string, value: unknown, from?: Sender, only?: Listener): void {
    notify(this, listener => this.login.ended || (only ?? listener) !== listener || listener(name, value, from))
  }

  /** Passes an empty presence list to all listeners. */
  blind(): void {
    notify(this, listener => listener('', []))
  }
}
