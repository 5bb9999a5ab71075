import type { Login } from './login.js'
import type { Listener, Sender } from './signals.js'

/** Calls each listener that is still in the set, in a microtask of its own. So one that throws stops neither the others nor the client. */
export function notify<L>(listeners: ReadonlySet<L>, call: (listener: L) => void): void {
  for (const listener of listeners) queueMicrotask(() => listeners.has(listener) && call(listener))
}

/** The listeners of a handle's signals and presence. */
export class Listeners extends Set<Listener> {
  constructor(private readonly login: Login) {
    super()
  }

  /** Calls all listeners, or `only` one. After a logout it drops even what has already arrived. */
  emit(name: string, value: unknown, from?: Sender, only?: Listener): void {
    notify(this, listener => this.login.ended || (only ?? listener) !== listener || listener(name, value, from))
  }

  /** Tells the listeners that they see nobody. */
  blind(): void {
    notify(this, listener => listener('', []))
  }
}
