import type { RunMessage } from './protocol.js'

// The node may drop the results of a whole batch of runs, and then continues from the version before them.
const maxVersions = 64

// Parsed values take several times the length of their JSON.
const bytesPerCharacter = 4
export const minBytes = 64 << 10

/** Estimates the size of a memory from the length of the JSON from which it is built. */
export function estimateBytes(sourceLength: number): number {
  return minBytes + bytesPerCharacter * sourceLength
}

/** Why a memory was dropped before its changes were saved; see docs/reference/rooms.md. */
export type LossReason = 'handler_failed' | 'not_committed' | 'state_changed' | 'owner_lost' | 'replaced'

/** A value may have a method of this name. It is called before each run, and whenever a tick or a signal handler takes the value. */
export const beforeUse = Symbol('beforeUse')

/** Whoever keeps a memory. */
export interface Keeper {
  /** Bounds the estimate of a memory that is being built. */
  readonly maxBytes: number
  /** Is called with each change of `bytes`. */
  resized(bytes: number): void
  lost(reason: LossReason): void
  /** Is called once for each value that was built, when it is no longer used. */
  free(value: unknown): void
}

/**
 * The object that a session keeps in this process. It is valid only for certain versions of the state: the one from which it was
 * built, and those that runs on it have produced. A run that changes it leaves only its own version.
 */
export class Memory {
  value: unknown
  /** An estimate from the data that has gone into the value, and that the session still stores. */
  bytes = 0
  /** The value may have changes that the state lacks. */
  isUnsaved = false
  #versions: string[] = []
  /** The versions for which the value was valid before its latest changes. */
  #formerVersions: string[] = []
  /** The key of the latest run that has changed the value, until a later run shows that it was committed. */
  #unconfirmed: string | undefined
  /** The key of a run whose change was taken for committed without such proof. */
  #presumed: string | undefined
  #isBuilt = false
  #generation = 0
  /** The room that runs on the memory. Only its identity matters. */
  #room: object | undefined
  /** A run has found the value valid since the room began. From then on the node lets no other app change the session. */
  #isExclusive = false

  constructor(readonly keeper: Keeper) {}

  /** Reports whether there is a value. It may include changes whose commit is pending. */
  get isBuilt(): boolean {
    return this.#isBuilt
  }

  /** Reports whether the room may run its ticks and signal handlers. */
  get isReadyForRoom(): boolean {
    return this.#isBuilt && this.#isExclusive
  }

  isValidFor(version: string): boolean {
    return this.#versions.includes(version)
  }

  attachRoom(room: object): void {
    this.#room = room
    this.#isExclusive = false
  }

  detachRoom(room: object): void {
    if (this.#room !== room) return
    this.#room = undefined
    this.#isExclusive = false
  }

  /**
   * Is called before each run, and discards a value that the run must not use. `leadsState` is true if the value is saved to the
   * state. While a room has such a value to itself, an unknown version is only the node's new name for the state.
   */
  prepareFor(run: RunMessage, leadsState: boolean): void {
    if (!this.#isBuilt) return
    if (run.request !== undefined && run.request === this.#presumed) return this.discard('not_committed')
    if (!this.isValidFor(run.version)) {
      if (this.#versions.length === 0 || this.#formerVersions.includes(run.version))
        return this.discard('not_committed')
      if (!leadsState || !this.#isExclusive) return this.discard('state_changed')
      if (run.request !== undefined && run.request === this.#unconfirmed) return this.discard('not_committed')
      this.#presumed = this.#unconfirmed ?? this.#presumed
      this.#versions = [run.version]
    }
    this.#unconfirmed = undefined
    this.#isExclusive = this.#room !== undefined
  }

  /** `sourceLength` is the length of the JSON from which the value was built. */
  set(value: unknown, version: string, sourceLength: number): void {
    this.discard()
    this.value = value
    this.#versions = [version]
    this.#isBuilt = true
    this.#isExclusive = this.#room !== undefined
    this.#grow(estimateBytes(sourceLength))
  }

  /** With a `reason`, unsaved changes count as a loss. */
  discard(reason?: LossReason): void {
    if (!this.#isBuilt) return
    const { value } = this
    if (reason && this.isUnsaved) this.keeper.lost(reason)
    this.value = undefined
    this.isUnsaved = this.#isBuilt = false
    this.#versions = []
    this.#formerVersions = []
    this.#unconfirmed = this.#presumed = undefined
    this.#generation++
    this.#grow(-this.bytes)
    this.keeper.free(value)
  }

  /** Lowers the estimate to that of all which the session stores. So what was overwritten or deleted no longer counts. */
  limitEstimate(storedLength: number): void {
    this.#grow(Math.min(estimateBytes(storedLength) - this.bytes, 0))
  }

  /** Returns the value for a new user. */
  use(): unknown {
    const value = this.value as { [beforeUse]?: () => void } | undefined
    value?.[beforeUse]?.()
    return value
  }

  /** Lends the value to a run for whose version it is valid. */
  lend(run: RunMessage): Loan {
    const generation = this.#generation,
      value = this.use()
    const loan: Loan = {
      value,
      isChanged: false,
      change: () => {
        if (generation === this.#generation && !loan.isChanged) {
          this.#formerVersions = [...this.#formerVersions.slice(-maxVersions), ...this.#versions]
          this.#versions = []
          this.#unconfirmed = run.request
        }
        loan.isChanged = true
      },
      fail: reason => {
        if (generation === this.#generation && loan.isChanged) this.discard(reason)
      },
      succeed: addedLength => {
        if (generation !== this.#generation || (!loan.isChanged && !this.isValidFor(run.version))) return
        // The node takes the next version only from a run that has changed something.
        this.#versions = [
          ...this.#versions.filter((version, i, all) => version === run.version || i > all.length - maxVersions),
          run.next ?? run.version,
        ]
        if (loan.isChanged) this.#grow(Math.max(bytesPerCharacter * addedLength, minBytes - this.bytes))
      },
    }
    return loan
  }

  #grow(bytes: number): void {
    this.bytes += bytes
    if (bytes !== 0) this.keeper.resized(bytes)
  }
}

/** A run's use of a memory. */
export interface Loan {
  readonly value: unknown
  isChanged: boolean
  /** Is called before the handler may change the value. */
  change(): void
  /** `addedLength` is the length of the JSON that the run has read from collections, or added to the session. */
  succeed(addedLength: number): void
  fail(reason: LossReason): void
}

/** A handler's way to its session's memory. */
export interface MemoryAccess {
  /** Returns the value, and builds it if necessary. */
  peek(): unknown
  /** Is called after `peek`, before the handler may change the value. */
  change(): void
  readonly isChanged: boolean
}
