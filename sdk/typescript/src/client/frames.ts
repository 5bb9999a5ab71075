// The frames of internal/wire/client.proto, as far as this client uses them.
import { join, noBytes, Reader, toBytes, toText, varint } from './bytes.js'

/**
 * For each kind of frame that the client sends: its field number in the message ClientFrame, and the numbers of its own
 * fields.
 */
const clientFrames = {
  hello: [1, { version: 1 }],
  open: [
    2,
    {
      version: 1,
      session: 3,
      secret: 4,
      nonce: 5,
      instance: 6,
      ttlUs: 7,
      shared: 8,
      again: 9,
      credentials: 60,
      identityTag: 64,
      guest: 526,
      tab: 540,
      listen: 541,
    },
  ],
  attach: [
    3,
    {
      version: 1,
      clusterId: 2,
      session: 3,
      instance: 4,
      secret: 5,
      token: 6,
      migration: 7,
      fresh: 8,
      epoch: 9,
      pushAck: 10,
      relay: 11,
      relayTo: 12,
      recovery: 16,
      credentials: 60,
      pass: 62,
      identityTag: 64,
      listen: 130,
      guest: 136,
      login: 142,
      open: 143,
      known: 144,
      tab: 150,
    },
  ],
  request: [
    4,
    {
      seq: 1,
      attempt: 2,
      prev: 3,
      ack: 4,
      readOnly: 5,
      timeoutUs: 6,
      method: 7,
      payload: 8,
      confirmed: 10,
      traceparent: 11,
      waitedUs: 250,
    },
  ],
  cancel: [5, { seq: 1, prev: 2, ack: 3 }],
  pushAck: [6, { seq: 1, ack: 30, query: 31 }],
  detach: [8, {}],
  confirm: [9, { epoch: 1 }],
  signal: [14, { name: 1, payload: 2 }],
  signalsWanted: [15, { mark: 1 }],
  streamInput: [24, { stream: 1, received: 2, paused: 3, number: 4, message: 5, leave: 6, status: 7, text: 8 }],
  follow: [25, { id: 1, method: 2, payload: 3, hash: 4 }],
  followAck: [26, { id: 1, leave: 2 }],
} as const

export type ClientKind = keyof typeof clientFrames
export type Fields<Kind extends ClientKind> = {
  [Name in keyof (typeof clientFrames)[Kind][1]]?: number | boolean | string | Uint8Array
}

/** Encodes a frame as a protobuf ClientFrame message. The caller adds the length prefix. */
export function encodeFrame<Kind extends ClientKind>(kind: Kind, fields: Fields<Kind>): Uint8Array {
  const [kindNumber, numbers] = clientFrames[kind]
  const parts: ArrayLike<number>[] = []
  for (const [name, number] of Object.entries<number>(numbers)) {
    const value = (fields as Record<string, Fields<'hello'>['version']>)[name]
    const bytes = typeof value === 'string' ? toBytes(value) : value
    if (typeof bytes !== 'object') {
      if (bytes) parts.push(varint(number * 8), varint(Number(bytes)))
    } else if (bytes.length > 0) parts.push(varint(number * 8 + 2), varint(bytes.length), bytes)
  }
  return join([varint(kindNumber * 8 + 2), varint(parts.reduce((n, part) => n + part.length, 0)), ...parts])
}

/** A decoded protobuf message, whose fields are read by number. A missing field has its zero value. */
class Message {
  readonly #values: Record<number, (number | Uint8Array)[]> = {}

  constructor(bytes: Uint8Array) {
    for (const reader = new Reader(bytes); !reader.done;) {
      const tag = reader.varint(),
        type = tag % 8
      ;(this.#values[tag >> 3] ??= []).push(
        type === 0 ? reader.varint() : reader.take(type === 2 ? undefined : type === 1 ? 8 : 4),
      )
    }
  }

  number(field: number): number {
    return (this.#values[field]?.at(-1) as number) ?? 0
  }
  bytes(field: number): Uint8Array {
    return (this.#values[field]?.at(-1) as Uint8Array) ?? noBytes
  }
  text(field: number): string {
    return toText(this.bytes(field)) ?? ''
  }
  list(field: number): Uint8Array[] {
    return (this.#values[field] as Uint8Array[]) ?? []
  }
  messages(field: number): Message[] {
    return this.list(field).map(bytes => new Message(bytes))
  }
}

const node = (m = new Message(noBytes)) => ({ id: m.text(1), name: m.text(2), host: m.text(3), port: m.number(4) })

const streamEnd = (m: Message) => ({ reason: m.number(1), code: m.number(2), message: m.text(3), status: m.number(4) })

/**
 * A decoder for each kind of frame that a node sends, keyed by that kind's field number in the protobuf message
 * ServerFrame.
 */
const serverFrames = {
  1: (m: Message) => ({ kind: 'hello' as const, self: node(m.messages(3)[0]), nodes: m.messages(4).map(n => node(n)) }),
  2: (m: Message) => ({
    kind: 'attached' as const,
    epoch: m.number(2),
    node: node(m.messages(4)[0]),
    pivoted: m.number(8) > 0,
    clusterId: m.bytes(10),
    gap: m.number(11) > 0,
    pushFirst: m.number(21),
    pass: m.bytes(22),
    permission: m.number(23),
    recovery: m.number(24),
    lastPush: m.text(30),
    tab: m.text(41),
    identityTag: m.text(43),
  }),
  3: (m: Message) => ({ kind: 'redirect' as const, owner: node(m.messages(1)[0]) }),
  4: (m: Message) => ({
    kind: 'response' as const,
    seq: m.number(1),
    epoch: m.number(3),
    code: m.number(4),
    message: m.text(5),
    payload: m.bytes(6),
    settled: m.number(7) > 0,
    lastPush: m.number(15),
    retryAfterMs: m.number(16) / 1000,
  }),
  5: (m: Message) => ({
    kind: 'push' as const,
    seq: m.number(1),
    epoch: m.number(2),
    payload: m.bytes(3),
    hidden: m.number(4),
  }),
  6: (m: Message) => ({
    kind: 'pivot' as const,
    migration: m.number(1),
    target: node(m.messages(2)[0]),
    token: m.bytes(3),
  }),
  7: () => ({ kind: 'warm' as const }),
  8: () => ({ kind: 'frozen' as const }),
  9: () => ({ kind: 'unfrozen' as const }),
  10: () => ({ kind: 'bounced' as const }),
  11: (m: Message) => ({
    kind: 'bye' as const,
    code: m.number(1),
    message: m.text(2),
    retryAfterUs: m.number(3),
    clusterId: m.bytes(5),
    otherSession: m.text(520),
    otherNonce: m.bytes(521),
  }),
  15: (m: Message) => ({
    kind: 'signals' as const,
    epoch: m.number(1),
    allPresence: m.number(3) > 0,
    mark: m.number(4),
    signals: m
      .messages(2)
      .map(m => ({
        name: m.text(1),
        payload: m.bytes(2),
        tab: m.text(3),
        identity: m.text(4),
        code: m.number(5),
        message: m.text(6),
      })),
  }),
  24: (m: Message) => ({
    kind: 'streamOutput' as const,
    stream: m.text(1),
    taken: m.number(2),
    first: m.number(3),
    pieces: m.list(4),
    end: m.messages(5).map(streamEnd)[0],
    released: m.number(6) > 0,
    ackWanted: m.number(7) > 0,
  }),
  25: (m: Message) => ({
    kind: 'followedReply' as const,
    id: m.number(1),
    code: m.number(2),
    message: m.text(3),
    payload: m.bytes(4),
    hash: m.bytes(5),
    last: m.number(6) > 0,
  }),
  30: () => ({ kind: 'ackWanted' as const }),
}

type AnyFrame = ReturnType<(typeof serverFrames)[keyof typeof serverFrames]>
export type Frame<Kind extends AnyFrame['kind'] = AnyFrame['kind']> = Extract<AnyFrame, { kind: Kind }>

/** Decodes a frame. It returns undefined for a kind that this client does not know. */
export function decodeFrame(bytes: Uint8Array): Frame | undefined {
  const frame = new Message(bytes)
  for (const [number, decode] of Object.entries(serverFrames)) {
    for (const message of frame.messages(Number(number))) return decode(message)
  }
}
