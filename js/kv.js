// The methods of Baton's stock application, kv, which keeps keys and values in the session.
//
//   import { get, put, incr } from './kv.js'
//   await put(session, 'name', 'Ada')
//   const n = await incr(session, 'visits')

const utf8 = new TextEncoder()

function bytesOf(f) {
  if (typeof f === 'string') return utf8.encode(f)
  if (ArrayBuffer.isView(f)) return new Uint8Array(f.buffer, f.byteOffset, f.byteLength)
  if (/ArrayBuffer$/.test(f?.[Symbol.toStringTag])) return new Uint8Array(f)
  throw new TypeError('a key or value is a string, an ArrayBuffer or a typed array; use JSON.stringify(value), or await blob.arrayBuffer()')
}

/** Packs fields, each with its length before it. */
export function pack(...fields) {
  return Uint8Array.from(fields.flatMap(f => {
    const b = bytesOf(f), out = []
    let n = b.length
    for (; n > 127; n >>= 7) out.push(n & 127 | 128)
    return [...out, n, ...b]
  }))
}

/** Unpacks what pack made. */
export function unpack(b) {
  const out = []
  for (let at = 0; at < b.length;) {
    let n = 0, shift = 0, x
    do {
      x = b[at++]
      n |= (x & 127) << shift
      shift += 7
    } while (x > 127)
    out.push(b.subarray(at, at += n))
  }
  return out
}

/** Returns the value of a key, or undefined. */
export async function get(session, key) {
  const [found, value] = unpack(await session.query('kv.get', pack(key)))
  return String(found) === '1' ? value : undefined
}

/** Sets a key. */
export const put = async (session, key, value) => session.call('kv.put', pack(key, value)).then(() => {})

/** Adds n to the number at a key, and returns the sum. */
export const incr = async (session, key, n = 1) => session.call('kv.incr', pack(key, String(n))).then(Number)

/** Sends a payload to all clients of the session, in order and once. */
export const push = (session, payload) => session.call('kv.push', payload).then(() => {})
