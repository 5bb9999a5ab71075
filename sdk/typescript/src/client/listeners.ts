import type { Login } from './login.js'
import type { Listener, Sender } from './signals.js'

/**
 * Calls each listener in a separate microtask, unless it has been removed by then. A listener that throws thus stops
 * neither the other listeners nor the client.
 */
export function notify<L>(listeners: ReadonlySet<L>, call: (listener: L) => void): void {
  for (const listener of listeners) queueMicrotask(() => listeners.has(listener) && call(listener))
}

/** The callbacks that were registered with a session handle's `onSignal` and `onPresence`. */
export class Listeners extends Set<Listener> {
  constructor(private readonly login: Login) {
    super()
  }

  /**
   * Passes the signal `name` to all listeners, or just to `only`. If `name` is '', `value` is the list of the other
   * tabs' presence values. Nothing is delivered after a logout, even if it arrived earlier.
   */
  emit(name: string, value: unknown, from?: Sender, only?: Listener): void {
    notify(this, listener => this.login.ended || (only ?? listener) !== listener || listener(name, value, from))
  }

  /**
   * Tells all listeners that no other tabs are present. Called when the client stops receiving presence updates, so
   * that stale values are not shown.
   */
  blind(): void {
    notify(this, listener => listener('', []))
  }
}
