// The encodings of inputs, replies, pushes and tickets.
import { fromBase64, join, noBytes, Reader, sha256, toBase64, toBytes, toText, varint } from './bytes.js'
import { parseExactly } from './integers.js'

/**
 * An event of `session.pushes`: a push, or a `gap`, which says that `missed` pushes were lost. `missed` is 0 if the
 * number is unknown, because the session was restored from a backup or replaced by another with the same id. Pass an
 * event's `id` as the option `after` to continue after that event.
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

// Reports whether a value is an ArrayBuffer or a view of one. Uses Symbol.toStringTag, because instanceof fails for an
// ArrayBuffer from another realm, such as an iframe.
export function isBinary(value: unknown): value is ArrayBufferLike | ArrayBufferView {
  return (
    typeof value === 'object' &&
    (ArrayBuffer.isView(value) || /ArrayBuffer$/.test((value as ArrayBuffer)?.[Symbol.toStringTag]))
  )
}

/**
 * Copies the bytes of a buffer or view. Requests need their own copy, because they may be sent again after the
 * application has overwritten its buffer.
 */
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

/**
 * Parses a handler's reply as JSON. Returns null for a reply of zero bytes, and a copy of the bytes if they are not
 * JSON.
 */
export function decodeReply(bytes: Uint8Array): any {
  return bytes.length === 0 ? null : (tryJSON(toText(bytes)) ?? { value: bytes.slice() }).value
}

/**
 * Decodes the payload of a push. JSON becomes `value`, with `topic` if a line with a topic precedes it. Other UTF-8
 * becomes `text`, and anything else `base64`.
 */
export function decodePush(bytes: Uint8Array): { topic?: string; value?: any; text?: string; base64?: string } {
  const text = toText(bytes)
  if (text === undefined) return { base64: toBase64(bytes) }
  const [, topic, rest] = /^([\w.-]{1,64})\n(.*)$/s.exec(text) ?? []
  const typed = topic && tryJSON(rest)
  return typed ? { topic, ...typed } : (tryJSON(text) ?? { text })
}

/** Packs the arguments of a built-in key-value method, each prefixed with its length as a varint. */
export function packFields(...fields: (string | Uint8Array)[]): Uint8Array {
  return join(
    fields
      .map(field => (typeof field === 'string' ? toBytes(field) : field))
      .flatMap(bytes => [varint(bytes.length), bytes]),
  )
}

/**
 * Decodes the reply of the built-in method `kv.get`. Returns the key's value, or undefined if the key does not exist.
 */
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
 * Derives from `ticket`, a session's access secret, a weaker ticket that grants at most `permission`. Its holder cannot
 * recover the original ticket. In a browser, this function needs a secure origin, because it uses crypto.subtle.
 */
export async function narrow(ticket: string, permission: 'listen' | 'call' | 'close'): Promise<string> {
  const want = ['listen', 'call', 'close'].indexOf(permission) + 1
  if (want === 0) throw new TypeError('a permission is listen, call or close')
  let { id, secret } = readTicket(ticket)
  for (let has = secret.length > 32 ? secret[0]! : 3; has > want; has--)
    secret = join([[has - 1], await sha256('narrow', secret)])
  return writeTicket({ id, secret })
}

/**
 * Throws a TypeError if one of the options `names` is present but falsy, such as undefined or ''. These options
 * restrict access, as `identity` does, so a value that is missing by mistake must not count as "no restriction".
 */
export function refuseEmpty<Options extends object>(options: Options, ...names: (keyof Options & string)[]): void {
  for (const name of names)
    if (name in options && !options[name])
      throw new TypeError(`${name} is empty: pass a value, or leave the option out`)
}
