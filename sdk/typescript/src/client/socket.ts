// Multiplexes channels, each a stream of frames, over one WebSocket. docs/reference/protocol.md describes the format.
import { join, noBytes, readUint32, Splitter, uint32 } from './bytes.js'
import { type ClientKind, decodeFrame, encodeFrame, type Fields, type Frame } from './frames.js'
import { after, now } from './time.js'

const data = 0,
  end = 1,
  credit = 2,
  ping = 3 // the kinds of records, the units into which a WebSocket message is divided
const recordDataMax = 16_000
const sendWindow = 64 << 10,
  receiveWindow = 256 << 10

const checkEveryMs = 250
// How long a node may be silent before the client pings it: while a response is expected, and otherwise. A node sends a
// heartbeat on each channel every four seconds.
const waitingSilenceMs = 1000,
  idleSilenceMs = 4500
// The assumed upload rate of a slow network. A ping queues behind earlier data, so its timeout is extended by the
// estimated upload time, at most by uploadMsMax.
const slowBytesPerMs = 32,
  uploadMsMax = 4000

export interface ChannelUser {
  frame(channel: Channel, frame: Frame): void
  /** Called when the node has ended the channel, or the WebSocket has closed. */
  lost(channel: Channel): void
  /**
   * Reports whether a response is expected on the channel. If so, the socket uses shorter timeouts to detect a silent
   * node.
   */
  isWaiting(): boolean
}

export class Channel {
  readonly #frames = new Splitter()
  readonly #unsent: Uint8Array[] = []
  #credit = sendWindow
  #received = 0

  constructor(
    readonly socket: Socket,
    readonly id: number,
    readonly user: ChannelUser,
  ) {}

  get isOpen(): boolean {
    return this.socket.channels.has(this.id)
  }

  send<Kind extends ClientKind>(kind: Kind, fields: Fields<Kind>): void {
    const frame = encodeFrame(kind, fields)
    this.#unsent.push(join([uint32(frame.length), frame]))
    this.#flush()
  }

  /** Closes the channel. Its ChannelUser gets no further callbacks. */
  close(): void {
    if (this.socket.channels.delete(this.id)) this.socket.write(end, this.id)
  }

  receive(kind: number, payload: Uint8Array): void {
    if (kind === credit) {
      this.#credit += readUint32(payload, 0)
      this.#flush()
    } else if (kind === end) {
      this.close()
      this.user.lost(this)
    } else if (kind === data) {
      if ((this.#received += payload.length) >= receiveWindow / 4) {
        this.socket.write(credit, this.id, uint32(this.#received))
        this.#received = 0
      }
      for (const frame of this.#frames.add(payload).map(decodeFrame))
        if (frame && this.isOpen) this.user.frame(this, frame)
    }
  }

  #flush(): void {
    for (let next; this.isOpen && this.#credit > 0 && (next = this.#unsent.shift());) {
      const part = next.subarray(0, Math.min(this.#credit, recordDataMax))
      if (part.length < next.length) this.#unsent.unshift(next.subarray(part.length))
      this.#credit -= part.length
      this.socket.write(data, this.id, part)
    }
  }
}

export interface SocketOwner {
  /** Called when the socket has closed, before `lost` is called for its channels. */
  closed(socket: Socket): void
  /** Called when the node responds to pings, but has lost contact with its cluster. */
  cutOff(socket: Socket): void
}

/** An open WebSocket. It closes itself when the node falls silent. */
export class Socket {
  readonly channels = new Map<number, Channel>()
  readonly #records = new Splitter()
  #lastId = 0
  #batch: ArrayLike<number>[] = []
  #heardAt = now()
  #uploadedAt = 0
  #ping: { at: number; checks: number } | undefined
  #pongsWithoutLeader = 0
  #stopChecks: (() => void) | undefined

  /** `responseMs` is how long the node may take to respond to a ping. */
  constructor(
    readonly url: string,
    private readonly ws: WebSocket,
    private readonly responseMs: number,
    private readonly owner: SocketOwner,
  ) {
    ws.binaryType = 'arraybuffer'
    ws.onmessage = message => this.#receive(new Uint8Array(message.data))
    ws.onclose = ws.onerror = () => this.close()
    this.#check()
  }

  get isOpen(): boolean {
    return this.#stopChecks !== undefined
  }

  /**
   * Opens a channel on this WebSocket, and sends its first frame, made of `kind` and `fields`. `user` gets the frames
   * that arrive on the channel.
   */
  open<Kind extends ClientKind>(user: ChannelUser, kind: Kind, fields: Fields<Kind>): Channel {
    const channel = new Channel(this, ++this.#lastId, user)
    this.channels.set(channel.id, channel)
    channel.send(kind, fields)
    return channel
  }

  /**
   * Queues a record for the channel `id`: data, flow-control credit, the channel's end or a ping, depending on `kind`.
   * A microtask sends all queued records as one WebSocket message.
   */
  write(kind: number, id: number, payload: ArrayLike<number> = noBytes): void {
    if (this.#batch.length === 0) queueMicrotask(() => this.#flush())
    this.#batch.push([...uint32(5 + payload.length), kind, ...uint32(id)], payload)
  }

  close(): void {
    if (!this.isOpen) return
    this.#stopChecks!()
    this.#stopChecks = undefined
    hangUp(this.ws)
    const channels = [...this.channels.values()]
    this.channels.clear()
    this.owner.closed(this)
    for (const channel of channels) channel.user.lost(channel)
  }

  #flush(): void {
    const message = join(this.#batch.splice(0)),
      time = now()
    this.#uploadedAt = Math.min(Math.max(this.#uploadedAt, time) + message.length / slowBytesPerMs, time + uploadMsMax)
    if (this.isOpen) this.ws.send(message)
  }

  #receive(message: Uint8Array): void {
    this.#heardAt = now()
    this.#ping = undefined
    for (const record of this.#records.add(message)) {
      if (record[0] !== ping) this.channels.get(readUint32(record, 1))?.receive(record[0]!, record.subarray(5))
      else if (record[5]) this.#pongsWithoutLeader = 0
      else if (++this.#pongsWithoutLeader > 1) this.owner.cutOff(this) // one pong without a Raft leader may be just an election
    }
  }

  // Pings a silent node, and closes the socket if the ping times out. This method runs on a timer, and never gives up
  // on its first run after a ping: when a suspended page wakes up, the timer may fire before a reply that has already
  // arrived is read.
  #check(): void {
    this.#stopChecks = after(checkEveryMs, () => this.#check())
    const time = now(),
      isWaiting = [...this.channels.values()].some(channel => channel.user.isWaiting())
    if (this.#ping) {
      const dueAt =
        Math.max(this.#ping.at, Math.min(this.#uploadedAt, this.#ping.at + uploadMsMax)) +
        this.responseMs * (isWaiting ? 1 : 3)
      if (++this.#ping.checks > 1 && time >= dueAt) this.close()
    } else if (time - this.#heardAt >= (isWaiting ? waitingSilenceMs : idleSilenceMs)) {
      this.#ping = { at: time, checks: 0 }
      this.write(ping, 0)
    }
  }
}

/** Closes a WebSocket in any state. */
export function hangUp(ws: WebSocket & { terminate?(): void }): void {
  ws.onopen = ws.onclose = ws.onmessage = null
  ws.onerror = () => {} // the package ws throws if an error event has no listener
  if (ws.terminate)
    ws.terminate() // close() in the package ws would keep the process alive while it waits for a dead node
  else ws.close()
}
