// Multiplexes channels, each a stream of frames, over one WebSocket. sdk/CLIENT-PROTOCOL.md describes the format.
import { join, noBytes, readUint32, Splitter, uint32 } from './bytes.js'
import { type ClientKind, decodeFrame, encodeFrame, type Fields, type Frame } from './frames.js'
import { Liveness, patienceMsMin } from './liveness.js'
import { after, now } from './time.js'

const data = 0,
  end = 1,
  credit = 2,
  ping = 3,
  heartbeat = 4 // the kinds of records, the units into which a WebSocket message is divided
const recordDataMax = 4000
const sendWindow = 64 << 10,
  receiveWindow = 256 << 10

/** A ping follows each record of this size. The answers show that an upload makes progress. */
const largeRecordBytes = 2000
/** While the client receives, it sends something this often: a heartbeat may be queued behind much data. */
const signOfLifeMs = 4000
/** How much longer a silent WebSocket stays open if no other one opens. */
const giveUpMs = 2500
/** How long a node may lack a Raft leader because of an election. */
const electionMs = 1000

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
  #hasNewFrames = false

  constructor(
    readonly socket: Socket,
    readonly id: number,
    readonly user: ChannelUser,
  ) {}

  get isOpen(): boolean {
    return this.socket.channels.has(this.id)
  }

  get isDownloading(): boolean {
    return this.#frames.isPartial
  }

  /** Makes the user acknowledge what it has, if anything has arrived since the last call. */
  acknowledge(): void {
    if (this.#hasNewFrames) this.user.frame(this, { kind: 'ackWanted' })
    this.#hasNewFrames = false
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
      this.#hasNewFrames = true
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
      if (part.length >= largeRecordBytes) this.socket.ping(part.length)
    }
  }
}

export interface SocketOwner {
  /** Called when the socket has closed, before `lost` is called for its channels. */
  closed(socket: Socket): void
  /** Called when the node responds to pings, but has lost contact with its cluster. */
  cutOff(socket: Socket): void
  /** Called when `isSilent` has changed. */
  silenceChanged(socket: Socket): void
  /** Returns the factor by which the socket lengthens its wait for the answer to a ping. */
  slowness(): number
}

/** An open WebSocket. It closes itself when the node stays silent. */
export class Socket {
  readonly channels = new Map<number, Channel>()
  readonly #records = new Splitter()
  #lastId = 0
  #batch: ArrayLike<number>[] = []
  readonly #life: Liveness
  #sentAt = now()
  /** When the client pinged the node because nothing arrived, and when that ping timed out. Any message resets both. */
  #probedAt: number | undefined
  #silentAt: number | undefined
  #leaderlessAt: number | undefined
  #stopChecks: (() => void) | undefined

  constructor(
    readonly url: string,
    private readonly ws: WebSocket,
    roundTripMs: number,
    private readonly owner: SocketOwner,
  ) {
    this.#life = new Liveness(roundTripMs)
    ws.binaryType = 'arraybuffer'
    ws.onmessage = message => this.#receive(new Uint8Array(message.data))
    ws.onclose = ws.onerror = () => this.close()
    this.#check()
  }

  get isOpen(): boolean {
    return this.#stopChecks !== undefined
  }

  /** Whether a ping has timed out, and nothing has arrived since. */
  get isSilent(): boolean {
    return this.#silentAt !== undefined
  }

  /** Whether a large frame is on its way, behind which other frames may have to wait. */
  get isTransferring(): boolean {
    return this.#isDownloading || this.#life.uploadBytes > 0
  }

  get #isDownloading(): boolean {
    return [...this.channels.values()].some(channel => channel.isDownloading)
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
    this.#sentAt = now()
    if (this.#batch.length === 0) queueMicrotask(() => this.#flush())
    this.#batch.push([...uint32(5 + payload.length), kind, ...uint32(id)], payload)
  }

  /** Sends a ping. `bytes` is the size of the large record before it, if there is one. */
  ping(bytes = 0): void {
    this.#life.notePing(bytes)
    this.write(ping, 0)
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
    const message = join(this.#batch.splice(0))
    if (this.isOpen) this.ws.send(message)
  }

  #receive(message: Uint8Array): void {
    const records = this.#records.add(message)
    this.#life.noteMessage(records.some(record => record[0] === data))
    this.#probedAt = undefined
    if (this.isSilent) this.#setSilentAt(undefined)
    for (const record of records) {
      if (record[0] === ping) this.#onPong(record[5] === 1)
      else if (record[0] === heartbeat) this.#onHeartbeat()
      else this.channels.get(readUint32(record, 1))?.receive(record[0]!, record.subarray(5))
    }
    if (now() - this.#sentAt > signOfLifeMs) this.write(heartbeat, 0)
  }

  #onPong(hasLeader: boolean): void {
    this.#life.notePong()
    if (hasLeader) this.#leaderlessAt = undefined
    else if (now() - (this.#leaderlessAt ??= now()) >= electionMs) this.owner.cutOff(this)
  }

  // Answers without a timer, because the timers of a hidden page are slow. While data flows, the answer is a ping, which
  // keeps the measured round trip up to date.
  #onHeartbeat(): void {
    if (this.#life.isFlowing) this.ping()
    else this.write(heartbeat, 0)
    for (const channel of this.channels.values()) channel.acknowledge()
  }

  #setSilentAt(time: number | undefined): void {
    this.#silentAt = time
    this.owner.silenceChanged(this)
  }

  // Takes the next of three steps when it is due: pings the node, reports it as silent, closes the socket. Each step
  // counts from the one before, because a suspended page may run a timer before it reads what has arrived.
  #check(): void {
    const waitMs = this.#nextStepAt() - now()
    this.#stopChecks = after(waitMs > 0 ? Math.min(Math.ceil(waitMs), patienceMsMin) : patienceMsMin, () =>
      this.#check(),
    )
    if (waitMs > 0) return
    if (this.isSilent) this.close()
    else if (this.#probedAt !== undefined) this.#setSilentAt(now())
    else {
      this.#probedAt = now()
      this.ping()
    }
  }

  #nextStepAt(): number {
    if (this.#probedAt === undefined)
      return this.#life.pingAt([...this.channels.values()].some(channel => channel.user.isWaiting()))
    const pongMs = this.#life.pongMs(this.#isDownloading) * this.owner.slowness()
    return pongMs + (this.#silentAt === undefined ? this.#probedAt : this.#silentAt + giveUpMs)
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
