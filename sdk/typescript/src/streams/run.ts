// Implements the stream objects that a handler uses during one transaction.
import type { Member } from '../context.js'
import { RefusedError } from '../errors.js'
import { decode, encode, encodeParsed } from '../json.js'
import { memberOf } from '../members.js'
import type { MemoryAccess } from '../memory.js'
import type { RunMessage, StreamEntry } from '../protocol.js'
import { InvalidValueError } from '../refusals.js'
import type { Draft } from '../state.js'
import { cleanClosing, type Closing, failedClosing, Operations } from './operations.js'
import { toPayload } from './payload.js'
import type { Postponable, Stream } from './types.js'

/**
 * Gives a handler the session's open streams, and collects what the handler does to them, such as sending and closing.
 */
export class RunStreams {
  readonly operations = new Operations()
  /** True if the hook `message` has called `later`, to handle the client's message again after a pause. */
  isPostponed = false
  readonly #open = new Map<string, StreamEntry>()
  readonly #handles = new Map<string, StreamHandle>()

  /**
   * `memory` gives access to the object behind `tx.memory`. It is undefined if the handler has none, as when the
   * session type declares no `memory`.
   */
  constructor(
    private readonly run: RunMessage,
    private readonly draft: Draft,
    private readonly memory: MemoryAccess | undefined,
  ) {
    for (const entry of run.streams ?? []) this.#open.set(entry.id, entry)
    if (run.stream && !run.stream.end) this.#open.set(run.stream.id, run.stream)
  }

  /** The stream for which the current hook runs. In `onFailure`, it is the stream whose `close` hook has failed. */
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
    return this.#open.has(id) && !this.operations.isClosed(id)
  }

  checkRunning(): void {
    this.draft.checkOpen()
  }

  postpone(id: string): void {
    this.checkRunning()
    if (this.run.kind !== 'stream_message' || this.run.stream!.id !== id)
      throw new InvalidValueError('only the hook message can call later, and only for its own stream')
    if (this.memory?.isChanged)
      throw new InvalidValueError('later cannot take back a use of tx.memory: decide first, with tx.peekMemory()')
    this.isPostponed = true
  }

  /**
   * Throws if the stream's `message` hook has called `later`, which discards the hook's effects. Called on each access
   * to `tx.memory`, because changes to that object could not be discarded.
   */
  checkNotPostponed(): void {
    if (this.isPostponed) throw new InvalidValueError('the memory cannot change after later: return from the hook')
  }

  /**
   * Called when the handler has succeeded. Returns its stream operations (sends, changes of `data`, and closes) as JSON
   * texts for the node.
   */
  finish(): string[] {
    for (const [id, handle] of this.#handles) if (this.#open.has(id)) handle.saveData()
    return this.operations.encode()
  }

  #handleOf(entry: StreamEntry): StreamHandle {
    const handle = this.#handles.get(entry.id) ?? new StreamHandle(this, entry)
    this.#handles.set(entry.id, handle)
    return handle
  }
}

/**
 * A handler's private copy of a stream's `data` property, and the stored JSON text with which it is compared to detect
 * a change.
 */
interface DataCopy {
  value: unknown
  stored: string | undefined
}

/** The stream object that handlers get: the parameter `s` of a stream's hooks, and the result of `tx.stream`. */
class StreamHandle implements Stream, Postponable {
  readonly id: string
  readonly name: string
  readonly member: Member
  readonly tab: string
  readonly #streams: RunStreams
  readonly #entry: StreamEntry
  /** This run's copy of the stream's data. Undefined until the handler uses `data`. */
  #data: DataCopy | undefined
  #sends = 0

  constructor(streams: RunStreams, entry: StreamEntry) {
    this.id = entry.id
    this.name = entry.name
    this.member = memberOf(entry.member)
    this.tab = entry.tab
    this.#streams = streams
    this.#entry = entry
  }

  get data(): any {
    return this.#useData().value
  }

  set data(value: unknown) {
    this.#streams.checkRunning()
    this.#useData().value = value
  }

  get sent(): number {
    return Number(this.#entry.sent ?? 0) + this.#sends
  }

  send(message: unknown): void {
    this.#streams.checkRunning()
    if (!this.#streams.isOpen(this.#entry)) throw new RefusedError('stream_ended', 'the stream has closed')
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

  /**
   * If the handler has changed this stream's `data` property, queues an operation that makes the node store the new
   * value.
   */
  saveData(): void {
    if (!this.#data) return
    const json = encode(this.#data.value, "the stream's data")
    if (json !== this.#data.stored) this.#streams.operations.setData(this.id, json)
  }

  // Returns this run's copy of the stream's data. The original must stay unchanged, because the handler may run again
  // from its start if it has to wait for `tx.memory` to be built.
  #useData(): DataCopy {
    if (this.#data) return this.#data
    const stored = this.#entry.data === undefined ? undefined : encodeParsed(this.#entry.data)
    return (this.#data = { value: decode(stored), stored })
  }

  #closeWith(closing: Closing): void {
    this.#streams.checkRunning()
    if (this.#streams.isOpen(this.#entry)) this.#streams.operations.close(this.id, closing)
  }
}
