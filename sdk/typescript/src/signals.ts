import type { SessionType } from './define.js'
import { encodeForClients } from './json.js'
import { LimitError } from './refusals.js'
import { parse, type Schema, shape } from './schema.js'

/** The size limit of the value of one signal that a handler sends, as JSON. */
const maxBytes = 32 << 10
export const maxSignals = 128

/**
 * The result of `relay()`. It declares a signal that the node forwards from one client to the others, without running a
 * handler.
 */
export interface Relayed<T> extends Schema<T> {
  readonly relayed: true
}

/** Declares a signal that goes from one member to all other clients. It does not pass through the app, so nothing checks its values. */
export function relay<T = void>(): Relayed<NoInfer<T>> {
  return { ...shape<T>(), relayed: true }
}

/**
 * Validates a signal that a handler sends to clients, and encodes it as JSON text for the node. `to` is the id of the
 * receiving member or browser tab, or undefined to reach all clients.
 */
export function encodeSignal(type: SessionType, to: string | undefined, name: string, value: unknown): string {
  if (!type.signals.has(name)) throw new TypeError(`no signal "${name}": add it to signals`)
  const text = encodeForClients(parse(type.signals.get(name), value, name), 'the signal') ?? 'null'
  if (text.length > maxBytes / 3 && Buffer.byteLength(text) > maxBytes)
    throw new LimitError(`the signal "${name}" exceeds ${maxBytes} bytes`)
  return `{"name":"${name}","value":${text}${to === undefined ? '' : `,"to":${JSON.stringify(to)}`}}`
}
