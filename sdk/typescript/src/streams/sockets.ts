// The sockets of a memory: streams on which a library sends outside handlers.
//
// What a library sends reflects the memory, so it must not reach the client unless the memory lasts, or the stream closes. Four
// rules ensure that:
//
// 1. Only a run that succeeds takes parts from the queues, and that counts as a change of the memory. If the node drops the result,
//    the memory is discarded like after any other change, and its sockets with it.
// 2. Each run closes the streams whose socket the memory lacks as lost, in the same commit as its own effects.
// 3. The room requests a run whenever a queue has output, or the memory is discarded.
// 4. A run that takes parts calls saveMemory, and takes only those that were queued before that call began. So the commit that
//    carries an acknowledgement also stores the edit, however late the library has applied it. So does each run that
//    passes a client's message to the memory, because Baton itself acknowledges that message.
import type { StreamEntry } from '../protocol.js'
import { type Closing, maxExpandedBytes, type Operations } from './operations.js'
import { encodePayload } from './payload.js'
import { memoryLost, type QueueBudget, Socket } from './socket.js'

/** The size of a result: the bytes of its JSON, and its changes of items. Each part of a message is an item too. */
export interface Size {
  bytes: number
  items: number
}

/** The front of a socket's queue that a run may take. */
export interface Output {
  readonly id: string
  readonly socket: Socket
  /** The parts and the end that were queued when the output was selected. */
  readonly partCount: number
  readonly closing: Closing | undefined
  /** The stream's share of the run. */
  readonly maxBytes: number
}

/** A run takes parts until its result has this size. That leaves a margin below a handler's 3 MiB and 4,096 items. */
const fullResult: Size = { bytes: 2 << 20, items: 1024 }
/** A stream gets no part while its backlog is above this, and at most so much in one run. */
const backlogHigh = 1 << 20
/** The node closes a stream if all backlogs exceed 64 MiB. So with many streams, `backlogHigh` is a share of this. */
const sessionBacklogHigh = 16 << 20
/** What a part adds to a backlog beside its payload, at most. */
const partOverheadBytes = 128
/** The bounds of the delay after which a stream that is held back is tried again. */
const minDelayMs = 5
const maxDelayMs = 1000

/** The sockets of one value of a memory, by the id of their stream. */
export class Sockets {
  readonly #all = new Map<string, Socket>()
  /** The sockets that wait for their client, each with the delay before the next try. */
  readonly #held = new Map<Socket, number>()
  #isDiscarded = false

  /** `onOutput` is called whenever `delayMs` may have fallen. */
  constructor(
    private readonly budget: QueueBudget,
    private readonly onOutput: () => void,
  ) {}

  get isEmpty(): boolean {
    return this.#all.size === 0
  }

  /** How soon a run should take parts, or undefined if there is nothing to commit. */
  get delayMs(): number | undefined {
    let least: number | undefined
    for (const socket of this.#all.values()) {
      const delay = socket.nextPart ? (this.#held.get(socket) ?? 0) : socket.closing ? 0 : undefined
      if (delay !== undefined) least = Math.min(delay, least ?? delay)
    }
    return least
  }

  get(id: string): Socket | undefined {
    return this.#all.get(id)
  }

  /** Adds the socket of a stream that opens. */
  add(id: string): Socket {
    const socket = new Socket(this.budget, () => {
      if (!this.#held.has(socket) || !socket.nextPart) this.onOutput()
    })
    if (this.#isDiscarded) socket.markClosed()
    else this.#all.set(id, socket)
    return socket
  }

  /** Forgets a socket after its close hook. */
  delete(id: string): void {
    this.#all.delete(id)
  }

  /** Marks the sockets as closed whose streams are not among the open ones. */
  closeOthers(openStreams: ReadonlyMap<string, unknown>): void {
    for (const [id, socket] of this.#all) if (!openStreams.has(id)) this.#markClosed(socket)
  }

  /** Has all streams closed as lost. It is called if parts that a run has taken may not have been committed. */
  loseAll(): void {
    for (const socket of this.#all.values()) socket.abort(memoryLost)
  }

  discard(): void {
    this.#isDiscarded = true
    for (const socket of this.#all.values()) this.#markClosed(socket)
    this.#all.clear()
  }

  /** Returns what the queues have now for the clients that are not behind. The other sockets are held back. */
  select(openStreams: ReadonlyMap<string, StreamEntry>): Output[] {
    const high = Math.min(backlogHigh, sessionBacklogHigh / openStreams.size)
    const outputs: Output[] = []
    for (const [id, socket] of this.#all) {
      const { partCount, closing } = socket
      const backlog = openStreams.get(id)?.backlog ?? 0
      if (partCount > 0 && backlog > high) {
        this.#held.set(socket, Math.min(2 * (this.#held.get(socket) ?? 0) || minDelayMs, maxDelayMs))
        continue
      }
      this.#held.delete(socket)
      if (partCount > 0 || closing) outputs.push({ id, socket, partCount, closing, maxBytes: high })
    }
    // Short queues go first, so that one long message delays no other stream.
    return outputs.sort((a, b) => a.socket.cost - b.socket.cost)
  }

  #markClosed(socket: Socket): void {
    socket.markClosed()
    this.#held.delete(socket)
  }
}

/**
 * Moves what fits of the outputs into a run's operations. `used` is the size of the rest of the run's result. With `mustSend`, the
 * first part fits in any case.
 */
export function drain(outputs: Output[], operations: Operations, used: Size, mustSend: boolean): void {
  const free = { bytes: fullResult.bytes - used.bytes, items: fullResult.items - used.items }
  for (const output of outputs) {
    const { id, socket, closing } = output
    moveParts(output, operations, free, mustSend)
    if (socket.nextPart || !closing || closing !== socket.closing) continue
    operations.close(id, closing)
    socket.markClosed()
  }
}

/** Moves parts of about `maxBytes`, as long as the run's operations fit into `free`. */
function moveParts(output: Output, operations: Operations, free: Size, mustSend: boolean): void {
  const { id, socket, partCount, maxBytes } = output
  for (let i = 0, moved = 0; i < partCount && socket.nextPart && moved < maxBytes; i++) {
    const { payload, part } = socket.nextPart
    const encodedBytes = operations.has(payload) ? 0 : Buffer.byteLength(encodePayload(payload))
    const fits =
      operations.sends < free.items &&
      operations.encodedBytes + encodedBytes <= free.bytes &&
      operations.expandedBytes + payload.bytes <= maxExpandedBytes / 2
    if (!fits && !(mustSend && operations.sends === 0)) return
    operations.send(id, payload, part)
    socket.shift()
    moved += payload.bytes + partOverheadBytes
  }
}
