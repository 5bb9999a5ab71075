// The streams of a session as one run sees them.
import type { Member } from '../context.js'
import type { SessionType } from '../define.js'
import { AppError } from '../errors.js'
import { decode, encode, encodeParsed } from '../json.js'
import { memberOf } from '../members.js'
import type { MemoryAccess } from '../memory-run.js'
import type { RunMessage, StreamEntry } from '../protocol.js'
import { InvalidValueError } from '../refusals.js'
import type { Draft } from '../state.js'
import { cleanClosing, type Closing, failedClosing, Operations } from './operations.js'
import { toPayload } from './payload.js'
import { closed, definitionChanged, memoryLost, open, type Socket } from './socket.js'
import { drain, type Output, type Size } from './sockets.js'
import type { HasSocket, Postponable, Stream, StreamSocket } from './types.js'

/**
 * Reports whether a stream needs a socket in the session's memory: because it had `inMemory` when it opened, or has it now. If only
 * one of the two holds, another version of the app has opened the stream. It then has no socket here, and closes as lost.
 */
export function isInMemory(type: SessionType, stream: StreamEntry): boolean {
  return Boolean(stream.in_memory || type.streams.get(stream.name)?.inMemory)
}

function lossOf(type: SessionType, stream: StreamEntry): Closing {
  return stream.in_memory && type.streams.get(stream.name)?.inMemory ? memoryLost : definitionChanged
}

/** Gives a handler its streams, and collects their operations. */
export class RunStreams {
  readonly operations = new Operations()
  /** The hook `message` has called `later`. */
  isPostponed = false
  readonly #open = new Map<string, StreamEntry>()
  readonly #handles = new Map<string, StreamHandle>()
  #outputs: Output[] = []

  /** Closes the streams whose socket is gone. `memory` is undefined if the run has none. */
  constructor(
    private readonly type: SessionType,
    private readonly run: RunMessage,
    private readonly draft: Draft,
    private readonly memory: MemoryAccess | undefined,
  ) {
    for (const entry of run.streams ?? []) this.#open.set(entry.id, entry)
    if (run.stream && !run.stream.end) this.#open.set(run.stream.id, run.stream)
    const sockets = memory?.sockets
    sockets?.closeOthers(this.#open)
    for (const entry of this.#open.values()) {
      // The socket of an open stream is closed only if the node has dropped the result that had its end.
      const hasSocket = (sockets?.get(entry.id)?.readyState ?? closed) !== closed
      if (isInMemory(type, entry) && !hasSocket && !this.#opens(entry))
        this.operations.close(entry.id, lossOf(type, entry))
    }
  }

  /** Returns the stream of a hook, or of a close hook that has failed. */
  get own(): StreamHandle {
    return this.#handleOf(this.run.stream!)
  }

  find(id: string): StreamHandle | undefined {
    const entry = this.#open.get(id)
    return entry && this.isOpen(entry) ? this.#handleOf(entry) : undefined
  }

  list(): StreamHandle[] {
    return [...this.#open.keys()].flatMap(id => this.find(id) ?? [])
  }

  isOpen({ id }: StreamEntry): boolean {
    const socket = this.peekSocket(id)
    return this.#open.has(id) && !this.operations.isClosed(id) && (socket?.readyState ?? open) === open
  }

  checkRunning(): void {
    this.draft.checkOpen()
  }

  peekSocket(id: string): Socket | undefined {
    return this.memory?.sockets?.get(id)
  }

  /** Returns the socket of an open stream for a change, or undefined if the stream has no `inMemory`. */
  takeSocket(entry: StreamEntry): Socket | undefined {
    if (!isInMemory(this.type, entry)) return undefined
    this.checkRunning()
    this.memory!.peek()
    this.checkNotPostponed()
    this.memory!.change()
    return this.peekSocket(entry.id) ?? this.memory!.sockets!.add(entry.id)
  }

  postpone(id: string): void {
    this.checkRunning()
    if (this.run.kind !== 'stream_message' || this.run.stream!.id !== id)
      throw new InvalidValueError('only the hook message can call later, and only for its own stream')
    if (this.memory?.isChanged)
      throw new InvalidValueError('later cannot take back a use of tx.memory: decide first, with tx.peekMemory()')
    this.isPostponed = true
  }

  /** Is called before a change of the memory. */
  checkNotPostponed(): void {
    if (this.isPostponed) throw new InvalidValueError('the memory cannot change after later: return from the hook')
  }

  /**
   * Is called after the handler. It selects the output of the sockets that the run may commit. Taking output is a change of the
   * memory, so the run then saves it, and a save that fails closes the streams.
   */
  selectOutput(): void {
    const { memory, run } = this
    // A handler that has left the memory alone takes no parts. Otherwise a refusal of its result would cost the memory.
    if (!memory?.sockets || !(memory.isChanged || run.kind === 'load' || run.kind === 'save')) return
    this.#outputs = memory.sockets.select(this.#open)
    if (this.#outputs.length > 0) memory.change()
  }

  /** Returns the operations of a handler that has succeeded. `measure` returns the size of the rest of its result. */
  finish(measure: () => Size): string[] {
    const { memory, run } = this
    for (const [id, handle] of this.#handles) if (this.#open.has(id)) handle.saveData()
    if (run.kind === 'stream_open') this.takeSocket(run.stream!)
    if (run.stream?.end) memory?.sockets?.delete(run.stream.id)
    // If each save filled its result, the room's runs would otherwise repeat for ever.
    const mustSend = run.kind === 'load'
    if (this.#outputs.length > 0) drain(this.#outputs, this.operations, measure(), mustSend)
    return this.operations.encode()
  }

  #opens(entry: StreamEntry): boolean {
    return this.run.kind === 'stream_open' && entry === this.run.stream
  }

  #handleOf(entry: StreamEntry): StreamHandle {
    const handle = this.#handles.get(entry.id) ?? new StreamHandle(this, entry, isInMemory(this.type, entry))
    this.#handles.set(entry.id, handle)
    return handle
  }
}

/** The socket of a stream that the memory has never had. */
const closedSocket: StreamSocket = Object.freeze({ readyState: closed, bufferedAmount: 0, send() {}, close() {} })

/** A run's copy of a stream's data, and the JSON from which it was made. */
interface DataCopy {
  value: unknown
  stored: string | undefined
}

/** The `s` of a hook, and the result of `tx.stream`. */
class StreamHandle implements Stream, Postponable, HasSocket {
  readonly id: string
  readonly name: string
  readonly member: Member
  readonly tab: string
  readonly #streams: RunStreams
  readonly #entry: StreamEntry
  readonly #isInMemory: boolean
  /** Is set once the handler has used `data`. */
  #data: DataCopy | undefined
  #sends = 0

  constructor(streams: RunStreams, entry: StreamEntry, isInMemory: boolean) {
    this.id = entry.id
    this.name = entry.name
    this.member = memberOf(entry.member)
    this.tab = entry.tab
    this.#streams = streams
    this.#entry = entry
    this.#isInMemory = isInMemory
  }

  get data(): any {
    return this.#useData().value
  }

  set data(value: unknown) {
    this.#streams.checkRunning()
    this.#useData().value = value
  }

  get sent(): number {
    return Number(this.#entry.sent ?? 0) + this.#sends + (this.#streams.peekSocket(this.id)?.messages ?? 0)
  }

  get socket(): StreamSocket {
    if (!this.#isInMemory) throw new InvalidValueError(`the stream "${this.name}" has no socket: add inMemory: true`)
    if (this.#streams.isOpen(this.#entry)) return this.#streams.takeSocket(this.#entry)!
    return this.#streams.peekSocket(this.id) ?? closedSocket
  }

  send(message: unknown): void {
    this.#streams.checkRunning()
    if (!this.#streams.isOpen(this.#entry)) throw new AppError('stream_ended', 'the stream has closed')
    if (this.#isInMemory) return this.#streams.takeSocket(this.#entry)!.sendMessage(message)
    this.#streams.operations.send(this.id, toPayload(message))
    this.#sends++
  }

  close(status?: number, text?: string): void {
    this.#closeWith(cleanClosing(status, text))
  }

  fail(error: Parameters<Stream['fail']>[0]): void {
    this.#closeWith(failedClosing(error))
  }

  later(): void {
    this.#streams.postpone(this.id)
  }

  /** Adds the operation `data` if the handler has changed the data. */
  saveData(): void {
    if (!this.#data) return
    const json = encode(this.#data.value, "the stream's data")
    if (json !== this.#data.stored) this.#streams.operations.setData(this.id, json)
  }

  // A run may be repeated after its memory is built, so it works on a copy.
  #useData(): DataCopy {
    if (this.#data) return this.#data
    const stored = this.#entry.data === undefined ? undefined : encodeParsed(this.#entry.data)
    return (this.#data = { value: decode(stored), stored })
  }

  #closeWith(closing: Closing): void {
    this.#streams.checkRunning()
    if (!this.#streams.isOpen(this.#entry)) return
    if (this.#isInMemory) this.#streams.takeSocket(this.#entry)!.closeWith(closing)
    else this.#streams.operations.close(this.id, closing)
  }
}
