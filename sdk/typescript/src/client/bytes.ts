const encoder = new TextEncoder(),
  decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export const noBytes: Uint8Array = new Uint8Array()
export const toBytes = (text: string): Uint8Array => encoder.encode(text)
export const randomBytes = (length: number): Uint8Array => crypto.getRandomValues(new Uint8Array(length))
export const toHex = (bytes: Uint8Array): string => Array.from(bytes, b => b.toString(16).padStart(2, '0')).join('')
export const toBase64 = (bytes: Uint8Array): string => btoa(Array.from(bytes, b => String.fromCharCode(b)).join(''))
export const fromBase64 = (text: string): Uint8Array => Uint8Array.from(atob(text), c => c.charCodeAt(0))
export const uint32 = (n: number): number[] => [n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255]
export const readUint32 = (bytes: Uint8Array, at: number): number =>
  new DataView(bytes.buffer, bytes.byteOffset).getUint32(at)

/** Decodes UTF-8. Returns undefined if the bytes are not valid UTF-8. */
export function toText(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes)
  } catch {
    return undefined
  }
}

export function join(parts: readonly ArrayLike<number>[]): Uint8Array<ArrayBuffer> {
  const all = new Uint8Array(parts.reduce((n, part) => n + part.length, 0))
  let at = 0
  for (const part of parts) {
    all.set(part, at)
    at += part.length
  }
  return all
}

/** Returns the SHA-256 hash of the text `baton <purpose>` followed by `bytes`. */
export async function sha256(purpose: string, bytes: Uint8Array): Promise<Uint8Array> {
  return new Uint8Array(await crypto.subtle.digest('SHA-256', join([toBytes(`baton ${purpose}`), bytes])))
}

export function varint(n: number): number[] {
  const bytes = []
  for (; n > 127; n = Math.floor(n / 128)) bytes.push((n % 128) | 128)
  return [...bytes, n]
}

/** Reads varints and byte strings from a buffer. Reading past the end throws a RangeError. */
export class Reader {
  #at = 0
  constructor(private readonly bytes: Uint8Array) {}

  get done(): boolean {
    return this.#at >= this.bytes.length
  }

  varint(): number {
    for (let n = 0, unit = 1; ; unit *= 128) {
      const byte = this.bytes[this.#at++]
      if (byte === undefined) throw new RangeError('the frame is cut off')
      n += (byte & 127) * unit
      if (byte < 128) return n
    }
  }

  take(length = this.varint()): Uint8Array {
    if (this.#at + length > this.bytes.length) throw new RangeError('the frame is cut off')
    return this.bytes.subarray(this.#at, (this.#at += length))
  }
}

/** Splits a stream of bytes into units, such as frames, each of which has a four-byte length prefix. */
export class Splitter {
  #parts: Uint8Array[] = []
  #length = 0
  #needed = 4

  /** Whether a unit has begun to arrive, and is not complete. */
  get isPartial(): boolean {
    return this.#length > 0
  }

  /**
   * Appends received bytes, and returns the length-prefixed units that are now complete, without their prefixes. An
   * incomplete rest is kept for the next call.
   */
  add(part: Uint8Array): Uint8Array[] {
    this.#parts.push(part)
    if ((this.#length += part.length) < this.#needed) return []
    let rest = this.#parts.length > 1 ? join(this.#parts) : part
    const units = []
    while (rest.length >= (this.#needed = 4 + (rest.length < 4 ? 0 : readUint32(rest, 0)))) {
      units.push(rest.subarray(4, this.#needed))
      rest = rest.subarray(this.#needed)
    }
    this.#parts = rest.length > 0 ? [rest] : []
    this.#length = rest.length
    return units
  }
}
