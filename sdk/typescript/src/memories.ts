import type { Logger } from './logger.js'
import { type LossReason, Memory, minBytes } from './memory.js'
import type { FreeMessage } from './protocol.js'

/**
 * How long a session's `memory` object is kept after the connection to its node has ended, in case the node reconnects.
 */
const orphanMs = 30_000
/**
 * The app tells the node about each `memory` object that it has dropped with unsaved changes. The node accepts at most
 * this many such reports with one handler result.
 */
const maxUnreportedLosses = 256

const lossReasons = { ended: undefined, released: 'owner_lost', replaced: 'replaced' } as const

interface Work {
  session: string
  epoch?: string
}

interface Entry {
  readonly key: string
  readonly session: string
  readonly memory: Memory
  /** The number of unreleased leases on this session's `memory` object. The object can be evicted only at 0. */
  users: number
  /** Identifies the node connection whose handlers last used this `memory` object. It is only compared by identity. */
  link: object
  /**
   * Set if the node has asked to free this `memory` object, which happens once nothing uses it. `reason` is reported if
   * unsaved changes are lost. It is undefined if the session itself has ended.
   */
  end?: { reason: LossReason | undefined } | undefined
}

/** A hold on a session's `memory` object, which is not evicted until `release` is called. */
export interface Lease {
  readonly memory: Memory
  release(): void
}

/**
 * Holds the `memory` objects of all sessions, up to `maxBytes` in total. Evicts those that are not in use, least
 * recently used first.
 */
export class Memories {
  readonly #all = new Map<string, Entry>()
  /**
   * The `memory` objects whose node has disconnected, by session id. They are kept for a while in case the node
   * reconnects.
   */
  readonly #orphans = new Map<string, Entry>()
  readonly #losses: { session: string; reason: LossReason }[] = []
  #bytes = 0

  constructor(
    readonly maxBytes: number,
    private readonly log: Logger,
  ) {}

  /**
   * Returns a session's Memory for a handler run, and protects it from eviction until the lease is released. `link`
   * identifies the connection to the node. When another node takes over the session, the session gets a separate
   * Memory, so that late runs from the former node cannot change the current one.
   */
  lease(work: Work, link: object): Lease {
    const entry = this.#use(work, link)
    entry.users++
    return {
      memory: entry.memory,
      release: () => {
        entry.users--
        this.#dropIfEnded(entry)
      },
    }
  }

  /**
   * Returns a session's Memory for its ticks and signal handlers, and protects it from eviction until the lease is
   * released. `link` identifies the connection to the node. Returns undefined if other sessions in use already take up
   * `maxBytes`.
   */
  leaseForRoom(work: Work, link: object): Lease | undefined {
    const { memory, release } = this.lease(work, link)
    if (this.#bytes - memory.bytes >= this.maxBytes) return void release()
    this.#bytes += minBytes // reserves space for a memory that is not built yet
    return {
      memory,
      release: () => {
        this.#bytes -= minBytes
        release()
      },
    }
  }

  /** Returns a session's `memory` object, or undefined if it is not built. Does not affect the order of eviction. */
  peek(session: string): unknown {
    return [...this.#all.values()].filter(entry => entry.session === session).at(-1)?.memory.value
  }

  /** Handles the node's `free` message: drops the session's `memory` object as soon as no handler uses it. */
  free(message: FreeMessage): void {
    const entry = this.#all.get(keyOf(message))
    if (!entry) return
    entry.end = { reason: lossReasons[message.reason] }
    this.#dropIfEnded(entry)
  }

  /**
   * Called when the node connection `link` has ended. Frees the `memory` objects that it used after `orphanMs`, except
   * for those that a new connection has used by then.
   */
  orphan(link: object): void {
    const entries = [...this.#all.values()].filter(entry => entry.link === link)
    if (entries.length === 0) return
    for (const entry of entries) this.#orphans.set(entry.session, entry)
    setTimeout(() => {
      for (const entry of entries) if (entry.link === link) this.#drop(entry, 'owner_lost')
    }, orphanMs).unref()
  }

  freeAll(): void {
    for (const entry of this.#all.values()) this.#drop(entry, undefined)
  }

  /**
   * Returns, as JSON text for the node, the sessions whose `memory` object was dropped with unsaved changes since the
   * last call. Returns undefined if there are none.
   */
  takeLosses(): string | undefined {
    return this.#losses.length === 0 ? undefined : JSON.stringify(this.#losses.splice(0))
  }

  #use(work: Work, link: object): Entry {
    const key = keyOf(work),
      orphan = this.#orphans.get(work.session)
    if (orphan && orphan.key !== key) this.#drop(orphan, 'owner_lost')
    this.#orphans.delete(work.session)
    const entry = this.#all.get(key) ?? this.#newEntry(key, work.session, link)
    entry.link = link
    entry.end = undefined
    this.#all.delete(key)
    this.#evict()
    this.#all.set(key, entry)
    return entry
  }

  #newEntry(key: string, session: string, link: object): Entry {
    const name = JSON.stringify(session)
    const logFailure = (thrown: unknown) => this.log.error(`baton: disposing of the memory of ${name} threw:`, thrown)
    const memory: Memory = new Memory({
      maxBytes: this.maxBytes,
      resized: bytes => {
        this.#bytes += bytes
        const half = this.maxBytes / 2
        if (memory.bytes <= half || memory.bytes - bytes > half) return
        this.log.error(
          `baton: warning: the memory of ${name} has more than half of the ${this.maxBytes} bytes that memoryBytes allows. ` +
            'Beyond that limit it cannot be built again: raise memoryBytes, or keep less in the memory',
        )
      },
      lost: reason => this.#recordLoss(session, reason),
      free: value => dispose(value, logFailure),
    })
    return { key, session, memory, users: 0, link }
  }

  #recordLoss(session: string, reason: LossReason): void {
    this.log.error(
      `baton: the memory of ${JSON.stringify(session)} has lost the changes since its last save (${reason})`,
    )
    // Queue a report of the lost changes for the node, unless the node has given the session to another app
    // (`replaced`). In that case the node has already counted the loss.
    if (reason !== 'replaced' && this.#losses.length < maxUnreportedLosses) this.#losses.push({ session, reason })
  }

  #dropIfEnded(entry: Entry): void {
    if (entry.end && entry.users === 0) this.#drop(entry, entry.end.reason)
  }

  #drop(entry: Entry, reason: LossReason | undefined): void {
    if (this.#all.get(entry.key) === entry) this.#all.delete(entry.key)
    if (this.#orphans.get(entry.session) === entry) this.#orphans.delete(entry.session)
    entry.memory.discard(reason)
  }

  // Drops unused `memory` objects, least recently used first, until the rest fit in `maxBytes`. The number of entries
  // is limited too, because an entry whose object is not built counts as 0 bytes.
  #evict(): void {
    const isFull = () => this.#bytes >= this.maxBytes || this.#all.size > this.maxBytes / minBytes
    if (!isFull()) return
    for (const entry of this.#all.values()) {
      if (entry.users > 0) continue
      this.#drop(entry, 'owner_lost') // the reason is reported only if the object has unsaved changes
      if (!isFull()) return
    }
  }
}

function keyOf({ session, epoch }: Work): string {
  return `${epoch} ${session}`
}

/**
 * Calls the value's `Symbol.asyncDispose` or `Symbol.dispose` method, if it has one, and passes any error to `onError`.
 */
function dispose(value: any, onError: (thrown: unknown) => void): void {
  try {
    const method = value?.[Symbol.asyncDispose] ?? value?.[Symbol.dispose]
    Promise.resolve(method?.call(value)).catch(onError)
  } catch (thrown) {
    onError(thrown)
  }
}
