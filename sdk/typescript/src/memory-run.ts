import type { State } from './cache.js'
import type { Cancellation } from './cancellation.js'
import type { SessionType } from './define.js'
import { Edits, type Fetch } from './edits.js'
import { estimateBytes, type Loan, type Memory, type MemoryAccess } from './memory.js'
import type { Outcome, Success } from './outcome.js'
import type { Page, RunMessage, Selection } from './protocol.js'
import { Draft } from './state.js'
import { runHasEnded } from './strays.js'
import { Transaction } from './transaction.js'

/**
 * Runs a handler once. The handler reads collections through `fetch`, and gets the session's `memory` object through
 * `access`. `finish` is called with its result or error.
 */
export type Attempt = (fetch: Fetch, finish: (outcome: Outcome) => void, access: MemoryAccess) => void

/**
 * For each session type, the names of the handlers that have ever accessed `tx.memory`. When such a handler runs again,
 * the `memory` object is built before the handler starts.
 */
const memoryUsers = new WeakMap<SessionType, Set<string>>()

/**
 * One handler run in a session whose type declares `memory`. The memory is built only if the handler uses it.
 * `tx.memory` is synchronous, so if the build is asynchronous, the access throws, and the handler runs again after the
 * build.
 */
export class MemoryRun {
  #loan: Loan | undefined
  #failure: { thrown: unknown } | undefined
  /**
   * Resolves when an asynchronous build of the session's `memory` object has ended, and never rejects. Undefined until
   * such a build begins.
   */
  #building: Promise<void> | undefined
  #lastRead: Promise<unknown> = Promise.resolve()
  /**
   * The pages of collection items that the handler has read. They count towards the estimated size of the session's
   * `memory` object, because the handler may have stored them in it.
   */
  readonly #pages: Page[] = []

  constructor(
    private readonly type: SessionType,
    private readonly run: RunMessage,
    private readonly base: State,
    private readonly cancellation: Cancellation,
    private readonly fetch: Fetch,
    private readonly memory: Memory,
    private readonly attempt: Attempt,
    private readonly finish: (outcome: Outcome) => void,
  ) {}

  start(): void {
    const { type, run, memory } = this
    memory.prepareFor(run, type.saveMemory !== undefined)
    if (memory.isBuilt && run.item_bytes !== undefined)
      memory.limitEstimate(lengthOf(this.base.values()) + run.item_bytes)
    if (memory.isBuilt) this.#loan = memory.lend(run)
    else if (run.kind === 'load' || memoryUsers.get(type)?.has(this.#handlerName)) this.#build()
    else return this.#attemptWithoutMemory()
    if (this.#building) void this.#building.then(() => this.#attemptAfterBuild(this.fetch))
    else this.#attemptAfterBuild(this.fetch)
  }

  get #handlerName(): string {
    return `${this.run.kind} ${this.run.name}`
  }

  // Runs the handler once the session's `memory` object is built, or building it has failed. In the latter case, the
  // handler fails only if it accesses the object.
  #attemptAfterBuild(fetch: Fetch): void {
    if (this.cancellation.cancelled) return this.finish({ ok: false, thrown: this.cancellation.signal.reason })
    if (this.#failure && this.run.kind === 'load') return this.finish({ ok: false, thrown: this.#failure.thrown })
    this.attempt(
      (selection, edits) => this.#notePage(fetch(selection, edits)),
      outcome => this.#end(outcome),
      this.#accessBy(() => this.#builtValue()),
    )
  }

  #attemptWithoutMemory(): void {
    let mustRepeat = false
    let lastRead: Promise<unknown> | undefined
    const peek = () => {
      memoryUsers.set(this.type, (memoryUsers.get(this.type) ?? new Set<string>()).add(this.#handlerName))
      this.#build()
      mustRepeat ||= !this.#loan && !this.#failure
      if (mustRepeat) throw repeatError()
      return this.#builtValue()
    }
    // A read also sends the handler's pending collection edits to the node, which cannot undo them. The session's
    // `memory` object must be built from data without those edits, so build it before any are sent.
    const read = async (selection: Selection, edits: readonly string[]) => {
      if (edits.length > 0) {
        this.#build()
        await this.#building
      }
      if (mustRepeat) throw repeatError()
      return this.#notePage(this.#fetchInTurn(selection, edits))
    }
    const end = (outcome: Outcome) => (mustRepeat ? this.#attemptAfterBuild(this.fetch) : this.#end(outcome))
    this.attempt(
      (selection, edits) => (lastRead = read(selection, edits)),
      outcome => {
        if (this.#building || lastRead) void Promise.allSettled([this.#building, lastRead]).then(() => end(outcome))
        else end(outcome)
      },
      this.#accessBy(peek),
    )
  }

  async #notePage(read: Promise<Page>): Promise<Page> {
    const page = await read
    this.#pages.push(page)
    return page
  }

  #accessBy(peek: () => unknown): MemoryAccess {
    const loan = () => this.#loan
    return {
      peek,
      change: () => this.#loan!.change(),
      get isChanged() {
        return loan()?.isChanged === true
      },
    }
  }

  #builtValue(): unknown {
    if (this.#failure) throw this.#failure.thrown
    return this.#loan!.value
  }

  #end(outcome: Outcome): void {
    const loan = this.#loan
    if (this.cancellation.cancelled) loan?.fail('not_committed')
    else if (!outcome.ok) loan?.fail('handler_failed')
    else {
      // Ask the node for a new state version, so that other copies of the session's `memory` object, such as in another
      // app, are recognized as stale.
      if (loan ? loan.isChanged : outcome.effects.edits?.length) outcome.effects.advance = true
      loan?.succeed(loan.isChanged ? growthOf(this.base, outcome) + lengthOfPages(this.#pages) : 0)
    }
    this.finish(outcome)
  }

  /**
   * Calls the session type's `memory` function, unless this run has already done so. The built object ends up in
   * `#loan`, or the error in `#failure`.
   */
  #build(): void {
    if (this.#loan || this.#failure || this.#building) return
    const { type, run, base, cancellation, memory } = this,
      { keeper } = memory
    let length = lengthOf(base.values())
    const reads = new Edits(async selection => {
      const page = await this.#fetchInTurn(selection, [], true)
      length += JSON.stringify(page).length
      if (estimateBytes(length) <= keeper.maxBytes) return page
      throw new RangeError(
        `the memory cannot be built within the ${keeper.maxBytes} bytes of memoryBytes: raise that limit, or delete items in a handler that does not use the memory`,
      )
    })
    const fail = (thrown: unknown) => {
      reads.end()
      this.#failure = { thrown }
    }
    const keep = (value: unknown) => {
      reads.end()
      if (cancellation.cancelled) {
        // This run was cancelled while the `memory` object was being built. Discard the object, because another run may
        // have changed the session since.
        keeper.free(value)
        return fail(cancellation.signal.reason)
      }
      memory.set(value, run.version, length)
      this.#loan = memory.lend(run)
    }
    try {
      const value = type.memory!(
        new Transaction(type, { ...run, kind: 'query', member: undefined }, new Draft(base), {}, cancellation, reads),
      )
      if (typeof (value as PromiseLike<unknown> | undefined)?.then === 'function')
        this.#building = Promise.resolve(value).then(keep, fail)
      else keep(value)
    } catch (thrown) {
      fail(thrown)
    }
  }

  // Reads from the node after all earlier reads have ended. The handler and the session type's `memory` function may
  // read concurrently, but the node allows a run only one read at a time.
  #fetchInTurn(selection: Selection, edits: readonly string[], isLoad = false): Promise<Page> {
    const page = this.#lastRead.then(() => this.fetch(selection, edits, isLoad))
    this.#lastRead = page.catch(() => {})
    return page
  }
}

function repeatError(): Error {
  return runHasEnded(new Error('the memory is being built; the handler runs again afterwards'))
}

function lengthOf(texts: Iterable<string | undefined>): number {
  let length = 0
  for (const text of texts) length += text?.length ?? 0
  return length
}

function lengthOfPages(pages: readonly Page[]): number {
  return lengthOf(pages.map(page => JSON.stringify(page)))
}

/** Returns the length of the JSON that a handler's result adds to the state and the collections. */
function growthOf(base: State, { changes, effects }: Success): number {
  return (
    lengthOf(effects.edits ?? []) + lengthOf(changes.values()) - lengthOf([...changes.keys()].map(key => base.get(key)))
  )
}
