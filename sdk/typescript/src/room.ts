import type { Clock } from './clock.js'
import type { Caller, Live, Recipient } from './context.js'
import type { SessionType } from './define.js'
import { AppError } from './errors.js'
import { encode } from './json.js'
import { recipientId } from './members.js'
import type { Memory } from './memory.js'
import type { RoomSignal, RoomUpdate } from './protocol.js'
import { parse } from './schema.js'
import { encodeSignal, maxSignals } from './signals.js'
import type { Usage } from './usage.js'

/**
 * The maximum number of pending calls that the node accepts from one session's ticks and signal handlers. Two of them
 * are reserved for loading and saving the session's `memory` object.
 */
const maxCalls = 32
/**
 * How long to wait before reloading a session's `memory` object that does not match the state version that the node has
 * reported. The report may be outdated, and the next one may match.
 */
const doubtMs = 50
const maxLoadDelayMs = 30_000

/**
 * The functions through which a Room, which runs a session's ticks and signal handlers, communicates with the session's
 * node.
 */
export interface RoomLink {
  readonly clock: Clock
  /** Sends signals, given as JSON texts. */
  sendSignals(signals: string[]): void
  /**
   * Asks the node to run a transaction, and resolves to its reply. The kind `call` runs the handler `name` with the
   * JSON text `input`. `load` builds the session's `memory` object, and `save` runs `saveMemory`.
   */
  call(kind: 'call' | 'load' | 'save', name: string, input: string): Promise<unknown>
  logError(message: string, thrown: unknown): void
  /** Charges the processing time of signal handlers to the users who sent the signals. */
  readonly usage: Usage
}

/**
 * Runs the ticks and signal handlers of a session while it has members, and keeps the session's `memory` object loaded
 * for them.
 */
export class Room {
  readonly #live: Live
  readonly #calls = new Set<Promise<unknown>>()
  /**
   * The signals from clients that cannot be handled until the session's `memory` object is built. Only the newest one
   * for each sender and name is kept.
   */
  readonly #waiting = new Map<string, RoomSignal>()
  #members: readonly Caller[] = []
  #unsent: string[] = []
  #version: string | undefined // the latest state version that the node has reported as committed
  #stopLoadTimer: (() => void) | undefined
  #failedLoads = 0
  #isStopped = false
  #isCutOff = false

  constructor(
    readonly type: SessionType,
    readonly session: string,
    private readonly memory: Memory,
    private readonly link: RoomLink,
  ) {
    const room = this
    memory.attachRoom(this)
    this.#live = {
      session,
      get memory() {
        if (!room.#isStopped && memory.isBuilt) memory.isUnsaved = true
        return memory.use()
      },
      get members() {
        return room.#members
      },
      sendSignal: (name: string, value?: unknown) => this.#sendSignal(undefined, name, value),
      to: (recipient: Recipient) => {
        const id = recipientId(recipient)
        return { sendSignal: (name: string, value?: unknown) => this.#sendSignal(id, name, value) }
      },
      call: (name, input) => this.#callHandler(name, input),
    }
  }

  update({ members, version, signals = [] }: Pick<RoomUpdate, 'members' | 'version' | 'signals'>): void {
    this.#members = members ?? this.#members
    this.#version = version ?? this.#version
    if (version !== undefined) this.#loadIfNeeded(this.memory.isReadyForRoom ? doubtMs : 0)
    if (this.#isReady()) for (const signal of signals) this.#handle(signal)
    else for (const signal of signals) this.#waiting.set(`${signal.from.tab} ${signal.name}`, signal)
    this.#flush()
  }

  tick(): void {
    if (this.#isReady()) this.#guard('the tick', () => this.type.tick?.run(this.#live))
    this.#flush()
  }

  /**
   * Stops the session's ticks and signal handlers, waits for their pending `live.call` requests, and then runs
   * `saveMemory` if the session type has it.
   */
  async stop(): Promise<void> {
    this.#halt()
    await Promise.allSettled(this.#calls)
    try {
      if (this.type.saveMemory && this.memory.isBuilt) await this.link.call('save', 'saveMemory', 'null')
    } finally {
      if (!this.#isCutOff) this.memory.isUnsaved = false // even if the save has failed: the node already counts that loss of changes
    }
  }

  /** Stops ticks and signal handlers at once, without saving the session's `memory` object. */
  end(): void {
    this.#isCutOff = true
    this.#halt()
    this.memory.detachRoom(this)
  }

  #halt(): void {
    this.#isStopped = true
    this.#stopLoadTimer?.()
  }

  /**
   * Reports whether ticks and signal handlers may run. If so, it first handles the signals that were queued while the
   * session's `memory` object was being built.
   */
  #isReady(): boolean {
    if (this.#isStopped || (this.type.memory && !this.memory.isReadyForRoom)) return false
    for (const signal of this.#waiting.values()) this.#handle(signal)
    this.#waiting.clear()
    return true
  }

  #handle(signal: RoomSignal): void {
    if (!signal.account) return this.#runHandler(signal)
    this.link.usage.measure(signal.account, end => {
      this.#runHandler(signal)
      end()
    })
  }

  #runHandler({ name, value, from }: RoomSignal): void {
    this.#guard(`the signal ${name}`, () =>
      this.type.signalHandlers.get(name)?.(
        this.#live,
        parse(this.type.signals.get(name), value ?? undefined, name),
        from,
      ),
    )
  }

  // If the session's `memory` object is missing or stale, asks the node after `delayMs` for a `load` transaction that
  // builds it. A transaction is needed so that the session cannot change between the build's reads.
  #loadIfNeeded(delayMs: number): void {
    const isValid = () => !this.type.memory || (this.memory.isReadyForRoom && this.memory.isValidFor(this.#version!))
    if (this.#stopLoadTimer || this.#isStopped || isValid()) return
    this.#stopLoadTimer = this.link.clock.setTimer(delayMs, async () => {
      try {
        if (!isValid()) await this.link.call('load', 'memory', 'null')
        this.#failedLoads = 0
      } catch {
        this.#failedLoads++ // the error was already logged where the load ran
      }
      this.#stopLoadTimer = undefined
      this.#loadIfNeeded(Math.min(doubtMs * 4 ** this.#failedLoads, maxLoadDelayMs))
    })
  }

  #sendSignal(to: string | undefined, name: string, value: unknown): void {
    const text = encodeSignal(this.type, to, name, value)
    if (this.#isStopped) return
    if (this.#unsent.length === 0) queueMicrotask(() => this.#flush()) // an async handler may send after the regular flush
    if (this.#unsent.push(text) === maxSignals) this.#flush()
  }

  #flush(): void {
    if (this.#unsent.length === 0) return
    this.link.sendSignals(this.#unsent)
    this.#unsent = []
  }

  #callHandler(name: string, input: unknown): Promise<any> {
    if (!this.type.calls.has(name)) throw new TypeError(`no call "${name}": add its handler to calls`)
    const text = encode(input, 'the input') ?? 'null'
    const reply = this.#isStopped
      ? Promise.reject(new AppError('cancelled', 'this app no longer runs the session; nothing was changed'))
      : this.#calls.size >= maxCalls - 2
        ? Promise.reject(
            new AppError('too_many', `${this.#calls.size} calls wait for their commit; nothing was changed`),
          )
        : this.link.call('call', name, text)
    this.#calls.add(reply)
    // Log a failed call. Catching the error also prevents an unhandled rejection if the handler does not await the
    // reply.
    void reply.catch(error => this.#log(`live.call("${name}")`, error)).then(() => this.#calls.delete(reply))
    return reply
  }

  #guard(what: string, handler: () => unknown): void {
    try {
      const result = handler()
      if (result instanceof Promise) result.catch(thrown => this.#log(what, thrown))
    } catch (thrown) {
      this.#log(what, thrown)
    }
  }

  #log(what: string, thrown: unknown): void {
    this.link.logError(`baton: ${what} of ${JSON.stringify(this.session)} failed:`, thrown)
  }
}
