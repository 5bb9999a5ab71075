// The encodings of inputs, replies, pushes and tickets.
import { fromBase64, join, noBytes, Reader, sha256, toBase64, toBytes, toText, varint } from './bytes.js'
import { parseExactly } from './integers.js'

/**
 * A push, or the notice that `missed` pushes are lost. `missed` is 0 if their number is not known: the position was of
 * another session with this id, or from before a restore. `id` is an opaque position for `after`.
 */
export type PushEvent =
  | { type: 'push'; id: string; topic?: string; value?: any; text?: string; base64?: string }
  | { type: 'gap'; id: string; missed: number }

/** A placeholder for -0 during encoding, because JSON.stringify would write -0 as 0. */
const negativeZero = `-0 ${Math.random()}`

/** Returns the JSON of a value, or no bytes for undefined. It throws a TypeError if JSON would change the value. */
export function encodeJSON(input: unknown): Uint8Array {
  return toBytes(
    JSON.stringify(input, function (this: Record<string, any>, key: string) {
      const value = this[key],
        prototype = value && Object.getPrototypeOf(value) // `this[key]` is the value before toJSON is applied
      const isJSON =
        typeof value === 'number'
          ? isFinite(value)
          : value === undefined
            ? !Array.isArray(this)
            : !prototype ||
              Array.isArray(value) ||
              typeof value === 'string' ||
              value === true ||
              !Object.getPrototypeOf(prototype)
      if (!isJSON)
        throw new TypeError(
          `the input contains ${value && typeof value !== 'number' ? `a ${value.constructor.name}` : value}, which is not JSON`,
        )
      return Object.is(value, -0) ? negativeZero : value
    })?.replaceAll(`"${negativeZero}"`, '-0') ?? '',
  )
}

// Uses Symbol.toStringTag, because instanceof fails for an ArrayBuffer from another realm, such as an iframe.
export function isBinary(value: unknown): value is ArrayBufferLike | ArrayBufferView {
  return (
    typeof value === 'object' &&
    (ArrayBuffer.isView(value) || /ArrayBuffer$/.test((value as ArrayBuffer)?.[Symbol.toStringTag]))
  )
}

/** Returns a copy, because a call may be sent again after the application has reused its memory. */
export function copyBytes(value: ArrayBufferLike | ArrayBufferView): Uint8Array {
  return (
    ArrayBuffer.isView(value) ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : new Uint8Array(value)
  ).slice()
}

function tryJSON(text: string | undefined): { value: any } | undefined {
  try {
    return { value: parseExactly(text ?? '') }
  } catch {
    return undefined
  }
}

/** Returns the value of a reply: null if it is empty, and its bytes if it is not JSON. */
export function decodeReply(bytes: Uint8Array): any {
  return bytes.length === 0 ? null : (tryJSON(toText(bytes)) ?? { value: bytes.slice() }).value
}

/** Decodes a push as the HTTP API does. */
export function decodePush(bytes: Uint8Array): { topic?: string; value?: any; text?: string; base64?: string } {
  const text = toText(bytes)
  if (text === undefined) return { base64: toBase64(bytes) }
  const [, topic, rest] = /^([\w.-]{1,64})\n(.*)$/s.exec(text) ?? []
  const typed = topic && tryJSON(rest)
  return typed ? { topic, ...typed } : (tryJSON(text) ?? { text })
}

/** Packs the arguments of a built-in key-value method, each after its length. */
export function packFields(...fields: (string | Uint8Array)[]): Uint8Array {
  return join(
    fields
      .map(field => (typeof field === 'string' ? toBytes(field) : field))
      .flatMap(bytes => [varint(bytes.length), bytes]),
  )
}

/** Returns the value in the reply of kv.get, or undefined. */
export function unpackValue(reply: Uint8Array): any {
  const reader = new Reader(reply)
  return toText(reader.take()) === '1' ? decodeReply(reader.done ? noBytes : reader.take()) : undefined
}

export interface Ticket {
  id: string
  secret: Uint8Array
}

export const writeTicket = ({ id, secret }: Ticket): string =>
  toBase64(toBytes(JSON.stringify({ id, secret: toBase64(secret) })))

export function readTicket(ticket: string): Ticket {
  try {
    const { id, secret } = JSON.parse(toText(fromBase64(ticket))!)
    return { id: id.toString(), secret: fromBase64(secret) }
  } catch (cause) {
    throw new TypeError('invalid ticket: pass the ticket of a handle from client.create', { cause })
  }
}

/**
 * Returns a ticket of the same session that gives at most this permission. No wider ticket can be derived from it.
 * A page needs a secure origin for this.
 */
export async function narrow(ticket: string, permission: 'listen' | 'call' | 'close'): Promise<string> {
  const want = ['listen', 'call', 'close'].indexOf(permission) + 1
  if (want === 0) throw new TypeError('a permission is listen, call or close')
  let { id, secret } = readTicket(ticket)
  for (let has = secret.length > 32 ? secret[0]! : 3; has > want; has--)
    secret = join([[has - 1], await sha256('narrow', secret)])
  return writeTicket({ id, secret })
}

/** Throws a TypeError if an option that narrows a right is present, but empty. A missing value must not lift the restriction. */
export function refuseEmpty<Options extends object>(options: Options, ...names: (keyof Options & string)[]): void {
  for (const name of names)
    if (name in options && !options[name])
      throw new TypeError(`${name} is empty: pass a value, or leave the option out`)
}
