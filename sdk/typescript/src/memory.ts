import type { RunMessage } from './protocol.js'

// The node may drop the results of a whole batch of runs, and then continues from the version before them.
const maxVersions = 64

/**
 * The object that a session keeps in this process. It is a cache of the state, and valid only for certain versions of it: the
 * one from which it was built, and those that runs on it have produced. A run that changes it leaves only its own version.
 */
export class Memory {
  value: unknown
  /** An estimate from the data that has gone into the value. */
  bytes = 0
  #versions: string[] = []
  #isBuilt = false
  #generation = 0

  /** `onResize` is called with each change of `bytes`. */
  constructor(private readonly onResize: (bytes: number) => void = () => {}) {}

  /** Reports whether there is a value. It may include changes whose commit is pending. */
  get isBuilt(): boolean { return this.#isBuilt }

  isValidFor(version: string): boolean { return this.#versions.includes(version) }

  /** `sourceLength` is the length of the JSON from which the value was built. */
  set(value: unknown, version: string, sourceLength: number): void {
    this.discard()
    this.value = value
    this.#versions = [version]
    this.#isBuilt = true
    this.#grow(minBytes + bytesPerCharacter * sourceLength)
  }

  discard(): void {
    this.value = undefined
    this.#versions = []
    this.#isBuilt = false
    this.#generation++
    this.#grow(-this.bytes)
  }

  /** Lends the value to a run for whose version it is valid. */
  lend(run: RunMessage): Loan {
    const generation = this.#generation, value = this.value
    const loan: Loan = {
      value,
      isChanged: false,
      change: () => {
        if (generation === this.#generation) this.#versions = []
        loan.isChanged = true
      },
      end: (succeeded, writtenLength) => {
        if (generation !== this.#generation || !loan.isChanged && !(succeeded && this.isValidFor(run.version))) return
        if (!succeeded) return this.discard()
        // The node takes the next version only from a run that has changed something.
        this.#versions = [...this.#versions.filter((version, i, all) => version === run.version || i > all.length - maxVersions), run.next ?? run.version]
        if (loan.isChanged) this.#grow(bytesPerCharacter * writtenLength)
      },
    }
    return loan
  }

  #grow(bytes: number): void {
    this.bytes += bytes
    if (bytes !== 0) this.onResize(bytes)
  }
}

// Parsed values take several times the length of their JSON.
const bytesPerCharacter = 4
const minBytes = 64 << 10

/** A run's use of a memory. */
export interface Loan {
  readonly value: unknown
  isChanged: boolean
  /** Is called before the handler may change the value. */
  change(): void
  /** `writtenLength` is the length of the JSON by which the run has grown the session. */
  end(succeeded: boolean, writtenLength: number): void
}

/** Holds the memories of all sessions within a number of bytes. It drops those without a room, least recently used first. */
export class Memories {
  readonly #all = new Map<string, { memory: Memory; rooms: number }>()
  #bytes = 0

  constructor(readonly maxBytes: number) {}

  /** Each owner of a session has its own memory, so that a former owner cannot disturb the present one. */
  get(work: { session: string; epoch?: string }): Memory { return this.#use(work).memory }

  /** Returns a memory that stays until `release` is called, or undefined if those that stay have used up the bytes. */
  hold(work: { session: string; epoch?: string }): { memory: Memory; release(): void } | undefined {
    const entry = this.#use(work)
    if (this.#bytes - entry.memory.bytes >= this.maxBytes) return undefined
    entry.rooms++
    this.#bytes += minBytes // for a memory that is yet to be built
    return {
      memory: entry.memory,
      release: () => {
        entry.rooms--
        this.#bytes -= minBytes
      },
    }
  }

  #use({ session, epoch }: { session: string; epoch?: string }): { memory: Memory; rooms: number } {
    const key = `${epoch} ${session}`
    const memory: Memory = this.#all.get(key)?.memory ?? new Memory(bytes => { if (this.#all.get(key)?.memory === memory) this.#bytes += bytes })
    const entry = this.#all.get(key) ?? { memory, rooms: 0 }
    this.#all.delete(key)
    this.#evict()
    this.#all.set(key, entry)
    return entry
  }

  // A memory whose build has failed has no bytes, so the number of entries is bounded too.
  #evict(): void {
    const isFull = () => this.#bytes >= this.maxBytes || this.#all.size > this.maxBytes / minBytes
    if (!isFull()) return
    for (const [key, { memory, rooms }] of this.#all) {
      if (rooms > 0) continue
      this.#bytes -= memory.bytes
      this.#all.delete(key)
      if (!isFull()) return
    }
  }
}
