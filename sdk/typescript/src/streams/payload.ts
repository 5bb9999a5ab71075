// The messages of streams, and their form in the app protocol.
import { isBinary } from '../client/values.js'
import { encodeForClients } from '../json.js'
import type { RunMessage } from '../protocol.js'
import { InvalidValueError } from '../refusals.js'

/** A stream message from a handler or task to a client, encoded for sending to the node. */
export interface Payload {
  /** The field of the app protocol that carries the message. */
  readonly field: 'value' | 'text' | 'bytes'
  /** The encoded message: JSON text for the field `value`, plain text for `text`, and base64 for `bytes`. */
  readonly content: string
  /** The size of the message in bytes, as the client receives it. */
  readonly bytes: number
}

/**
 * Encodes a stream message for a client: bytes as base64, a string as text, and anything else as JSON. Throws a
 * TypeError for a value that the encoding would change.
 */
export function toPayload(message: unknown): Payload {
  if (isBinary(message))
    return { field: 'bytes', content: toBuffer(message).toString('base64'), bytes: message.byteLength }
  if (typeof message === 'string') {
    if (/\p{Surrogate}/u.test(message))
      throw new InvalidValueError('the message has half of a surrogate pair: send valid Unicode, or bytes')
    return { field: 'text', content: message, bytes: Buffer.byteLength(message) }
  }
  const json = encodeForClients(message, 'the message')
  if (json === undefined) throw new InvalidValueError('the message is undefined: send null instead')
  return { field: 'value', content: json, bytes: Buffer.byteLength(json) }
}

/** Returns a Buffer over the same bytes, without copying them. */
function toBuffer(bytes: ArrayBufferLike | ArrayBufferView): Buffer {
  return ArrayBuffer.isView(bytes) ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength) : Buffer.from(bytes)
}

/** Returns the JSON member that carries a payload, such as `"text":"hello"`. */
export function encodePayload({ field, content }: Payload): string {
  return `"${field}":${field === 'value' ? content : JSON.stringify(content)}`
}

/**
 * Decodes the message that a client has sent on a stream, from the node's request to run the stream's `message` hook.
 */
export function messageOf({ format, input }: RunMessage): unknown {
  // Copy the bytes out of the Buffer, because a small Buffer shares its ArrayBuffer with other data.
  return format === 'bytes' ? new Uint8Array(Buffer.from((input ?? '') as string, 'base64')) : (input ?? null)
}
