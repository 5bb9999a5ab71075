// Converts between what a login holds and the JSON of the node's operations.

/** What a login holds. The store chooses the encodings. */
export interface LoginContents {
  /** The login's data as the store has encoded it, apart from `fields`. */
  value: Uint8Array
  /** The independent fields: values that are stored one by one, so that parallel requests keep each other's changes. */
  fields: Map<string, Uint8Array>
}

export function encodeFields(fields: Map<string, Uint8Array | null> = new Map()): Record<string, string | null> {
  return Object.fromEntries([...fields].map(([name, bytes]) => [checkUnicode(name), bytes && toBase64(bytes)]))
}

export function decodeContents(reply: { value?: string; fields?: Record<string, string> }): LoginContents {
  const fields = new Map<string, Uint8Array>()
  for (const [name, text] of Object.entries(reply.fields ?? {})) fields.set(name, Buffer.from(text, 'base64'))
  return { value: Buffer.from(reply.value ?? '', 'base64'), fields }
}

/** Returns a Buffer with the same memory. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

export function toBase64(bytes: Uint8Array): string {
  return asBuffer(bytes).toString('base64')
}

/** The node would replace each unpaired surrogate by the same character, and so take two names for one. */
export function checkUnicode(name: string): string {
  if (/\p{Surrogate}/u.test(name))
    throw new TypeError(`${JSON.stringify(name)} is not valid Unicode: remove its unpaired surrogates`)
  return name
}
