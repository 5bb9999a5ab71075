// Nodes in this process, for the client of pages: WebSockets whose channels a test answers by hand. Time passes only
// while the test waits.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { mock } from 'node:test'

export const HELLO = 1,
  OPEN = 2,
  ATTACH = 3,
  REQUEST = 4,
  CANCEL = 5,
  PUSH_ACK = 6,
  DETACH = 8,
  CONFIRM = 9

export let clock = 0
mock.timers.enable({ apis: ['setTimeout'] })
performance.now = () => clock
let seed = 1
Math.random = () => (seed = (seed * 48271) % 0x7fffffff) / 0x7fffffff
// The real one responds on another thread, while any amount of this clock's time passes.
crypto.subtle.digest = async (_, data) => createHash('sha256').update(data).digest()

/** Lets time pass until a condition holds. */
export async function until(holds, stepMs = 5) {
  for (const limit = clock + 400_000; await new Promise(setImmediate), !holds();) {
    assert.ok(clock < limit, `it never holds: ${holds}`)
    jump(stepMs)
  }
}

export function jump(ms) {
  clock += ms
  mock.timers.tick(ms)
}

export function pass(ms) {
  const end = clock + ms
  return until(() => clock >= end, Math.min(50, ms))
}

/** Lets time pass until a promise is settled, and returns it. */
export async function settled(promise) {
  let done = false
  promise.then(
    () => {
      done = true
    },
    () => {
      done = true
    },
  )
  await until(() => done, 25)
  return promise
}

const varint = n => (n > 127 ? [(n % 128) | 128, ...varint(Math.floor(n / 128))] : [n])
const uint32 = n => [n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255]

/** Encodes a message of protocol buffers, given as {field number: value or list of values}. */
export function encode(fields) {
  return Buffer.concat(
    Object.entries(fields).flatMap(([number, values]) =>
      [values]
        .flat()
        .filter(Boolean)
        .flatMap(value => {
          if (typeof value === 'number' || value === true)
            return [Buffer.from([...varint(number * 8), ...varint(Number(value))])]
          const bytes = typeof value === 'string' || value instanceof Uint8Array ? Buffer.from(value) : encode(value)
          return [Buffer.from([...varint(number * 8 + 2), ...varint(bytes.length)]), bytes]
        }),
    ),
  )
}

export function decode(bytes) {
  const fields = {}
  let at = 0
  const int = () => (bytes[at] < 128 ? bytes[at++] : (bytes[at++] & 127) + 128 * int())
  while (at < bytes.length) {
    const tag = int(),
      n = int()
    fields[tag >> 3] = tag % 8 === 0 ? n : bytes.subarray(at, (at += n))
  }
  return fields
}

/** Calls `use` with each whole unit that follows its length, and returns the rest. */
function split(bytes, use) {
  for (let end; bytes.length >= 4 && bytes.length >= (end = 4 + bytes.readUInt32BE()); bytes = bytes.subarray(end))
    use(bytes.subarray(4, end))
  return bytes
}

/** The state of the network: all WebSockets, the channels that no test has accepted, and the hosts that refuse or say nothing. */
export const net = {
  reset() {
    for (const socket of this.sockets ?? []) socket.drop()
    Object.assign(this, {
      sockets: [],
      waiting: [],
      refusing: new Set(),
      silent: new Set(),
      leaderless: new Set(),
      hello: {},
      hellos: 0,
    })
  },
  get open() {
    return this.sockets.filter(socket => socket.isOpen)
  },
}

/** Returns the next channel that the client opens, with its first frame in `first`. */
export async function accept(kind) {
  await until(() => net.waiting.length > 0)
  const channel = net.waiting.shift()
  channel.first = await channel.receive(kind)
  return channel
}

class Channel {
  frames = []
  bytes = 0
  credit = 0
  #rest = Buffer.alloc(0)

  constructor(socket, id) {
    Object.assign(this, { socket, id, host: socket.host })
  }

  add(payload) {
    this.bytes += payload.length
    this.#rest = split(Buffer.concat([this.#rest, payload]), bytes => {
      const [[kind, body]] = Object.entries(decode(bytes)),
        frame = { kind: Number(kind), ...decode(body) }
      if (frame.kind === PUSH_ACK) this.ack = frame
      else if (frame.kind === HELLO) {
        net.hellos++
        if (!net.silent.has(this.host)) setImmediate(() => this.end({ 1: net.hello }))
      } else if (this.frames.push(frame) && [OPEN, ATTACH].includes(frame.kind)) net.waiting.push(this)
    })
  }

  /** Returns the client's next frame, which must be of this kind. */
  async receive(kind) {
    await until(() => this.frames.length > 0)
    assert.equal(this.frames[0].kind, kind)
    return this.frames.shift()
  }

  send(...frames) {
    this.socket.record(
      0,
      this.id,
      Buffer.concat(frames.map(encode).flatMap(body => [Buffer.from(uint32(body.length)), body])),
    )
  }
  grant(bytes) {
    this.socket.record(2, this.id, uint32(bytes))
  }

  end(...frames) {
    this.send(...frames)
    this.socket.record(1, this.id, [])
  }
}

globalThis.WebSocket = class {
  channels = new Map()
  pings = 0
  heartbeats = 0

  constructor(url, protocol) {
    assert.equal(protocol, 'baton.mux.1')
    Object.assign(this, { url, host: new URL(url).hostname })
    net.sockets.push(this)
    setImmediate(() => {
      if (net.refusing.has(this.host))
        this.onerror() // as in Node.js 22, without a close
      else if (!net.silent.has(this.host) && !this.isClosed) {
        this.isOpen = true
        this.onopen()
      }
    })
  }

  send(message) {
    split(Buffer.from(message), record => {
      const id = record.readUInt32BE(1),
        payload = record.subarray(5)
      if (record[0] === 4) return this.heartbeats++
      if (record[0] === 3)
        return (
          ++this.pings &&
          (net.silent.has(this.host) || setImmediate(() => this.record(3, 0, [net.leaderless.has(this.host) ? 0 : 1])))
        )
      if (!this.channels.has(id)) this.channels.set(id, new Channel(this, id))
      const channel = this.channels.get(id)
      if (record[0] === 0) channel.add(payload)
      if (record[0] === 1) channel.isEnded = true
      if (record[0] === 2) channel.credit += payload.readUInt32BE()
    })
  }

  record(kind, id, payload) {
    this.onmessage?.({ data: Uint8Array.from([...uint32(5 + payload.length), kind, ...uint32(id), ...payload]).buffer })
  }
  beat() {
    this.record(4, 0, [])
  }
  close() {
    Object.assign(this, { isOpen: false, isClosed: true })
  }

  drop() {
    this.close()
    this.onclose?.()
  }
}
