import type { RunMessage } from './protocol.js'

// The maximum number of state versions that are remembered as matching a `memory` object. Older versions matter because
// the node may drop the results of a whole batch of handler runs, and then continues from the version before them.
const maxVersions = 64

// The estimated heap bytes that a parsed value takes for each character of its JSON text.
const bytesPerCharacter = 4
export const minBytes = 64 << 10

/** Estimates the size of a session's `memory` object from the length of the JSON from which it is built. */
export function estimateBytes(sourceLength: number): number {
  return minBytes + bytesPerCharacter * sourceLength
}

/** Why a session's `memory` object was dropped before its changes were saved; see "Lost memory" in worker/DESIGN.md. */
export type LossReason = 'handler_failed' | 'not_committed' | 'state_changed' | 'owner_lost' | 'replaced'

/**
 * The key of an optional method of a memory object. The method is called before each handler run, and whenever a tick
 * or a signal handler reads `live.memory`.
 */
export const beforeUse = Symbol('beforeUse')

/** The limits and callbacks that a Memory gets from the cache that holds it. */
export interface Keeper {
  /** The largest estimated size that a session's `memory` object may reach while it is being built. */
  readonly maxBytes: number
  /** Called with the difference in bytes whenever the memory's estimated size changes. */
  resized(bytes: number): void
  lost(reason: LossReason): void
  /**
   * Disposes of an object that a session type's `memory` function has built. Called once for each object, when it is no
   * longer used.
   */
  free(value: unknown): void
}

/**
 * Holds the object that a session type's `memory` function has built for one session. The object is valid only for
 * certain versions of the state: the version from which it was built, and those that later runs with the object have
 * produced. After a run changes the object, it is valid only for that run's new version.
 */
export class Memory {
  value: unknown
  /**
   * The estimated size of the session's `memory` object, based on the stored data from which it was built and updated.
   */
  bytes = 0
  /** True if the `memory` object may have changes that are not saved to the session's state yet. */
  isUnsaved = false
  #versions: string[] = []
  /**
   * The state versions that the `memory` object matched before handlers changed it. If the node sends a run for one of
   * them, those changes were not committed.
   */
  #formerVersions: string[] = []
  /**
   * The idempotency key of the latest handler run that changed the `memory` object. It is cleared when a later run
   * shows that the change was committed.
   */
  #unconfirmed: string | undefined
  /**
   * The idempotency key of a handler run whose change to the `memory` object is assumed, but not known, to be
   * committed. If the node repeats that run, the assumption was wrong, and the object is discarded.
   */
  #presumed: string | undefined
  #isBuilt = false
  #generation = 0
  /**
   * The Room that runs the session's ticks and signal handlers on this `memory` object, if any. It is only compared by
   * identity.
   */
  #room: object | undefined
  /**
   * True if only this app can change the session. That holds once the node has assigned the session's ticks and signal
   * handlers to this app, and a handler run has since found the `memory` object up to date.
   */
  #isExclusive = false

  constructor(readonly keeper: Keeper) {}

  /**
   * Whether the session's `memory` object exists at present. The object may include changes that are not committed yet.
   */
  get isBuilt(): boolean {
    return this.#isBuilt
  }

  /**
   * Whether the session's ticks and signal handlers may run: the `memory` object is built, and no other app can change
   * the session.
   */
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
   * Called before each handler run, to discard the `memory` object if it does not match the run's version of the state.
   * `leadsState` is true if the session type has `saveMemory`, so that the object may be newer than the stored state.
   * Such an object is kept despite an unknown version if no other app can change the session, because the node has then
   * only given the same state a new version.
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

  /**
   * Stores a `memory` object that was just built from the state `version`. `sourceLength` is the length of the JSON
   * that the build has read.
   */
  set(value: unknown, version: string, sourceLength: number): void {
    this.discard()
    this.value = value
    this.#versions = [version]
    this.#isBuilt = true
    this.#isExclusive = this.#room !== undefined
    this.#grow(estimateBytes(sourceLength))
  }

  /**
   * Drops and disposes of the `memory` object. If a `reason` is given and the object has unsaved changes, reports their
   * loss.
   */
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

  /**
   * Caps the memory's estimated size by the amount of data that the session stores now, so that overwritten or deleted
   * data no longer counts.
   */
  limitEstimate(storedLength: number): void {
    this.#grow(Math.min(estimateBytes(storedLength) - this.bytes, 0))
  }

  /** Returns the memory object for a handler, after calling the object's `beforeUse` method if it has one. */
  use(): unknown {
    const value = this.value as { [beforeUse]?: () => void } | undefined
    value?.[beforeUse]?.()
    return value
  }

  /** Lends the memory object to a handler run. The object must be valid for the run's state version. */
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
        // The object now matches the state version after this run, `run.next`. Do not evict the version before the run
        // from the list, because the node stays at that version if the run has changed nothing.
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

/**
 * One handler run's use of a session's memory object. The run reports whether it changes the object, and how it ends.
 */
export interface Loan {
  readonly value: unknown
  isChanged: boolean
  /** Marks the memory object as changed. Call it before the handler can change the object. */
  change(): void
  /**
   * Records that the run has succeeded. `addedLength` is the length of the JSON that the run has read from collections
   * or added to the session.
   */
  succeed(addedLength: number): void
  fail(reason: LossReason): void
}

/** Gives a handler access to the object that its session type's `memory` function builds. */
export interface MemoryAccess {
  /** Returns the memory object, and builds it first if necessary. */
  peek(): unknown
  /** Marks the memory object as changed. Call it after `peek`, before the handler can change the object. */
  change(): void
  readonly isChanged: boolean
}
