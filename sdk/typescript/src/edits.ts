import type { Page, Selection } from './protocol.js'
import { LimitError } from './refusals.js'
import { runHasEnded } from './strays.js'

/** Sends a run's new edits, as JSON texts, with a read, and resolves to the node's response. `isLoad` marks a read that builds a memory. */
export type Fetch = (selection: Selection, edits: readonly string[], isLoad?: boolean) => Promise<Page>

// The node takes 3 MiB of values from a handler, which is 4 MiB in base64.
const maxEditBytes = 6 << 20

/** The edits of one run that the node does not have yet, and the run's reads. Reads are sent one at a time. */
export class Edits {
  readonly #fetch: Fetch
  readonly #unsent: string[] = []
  #sent = 0
  #bytes = 0
  #lastRead: Promise<unknown> | undefined
  #pendingReads = 0
  #ended = false

  constructor(fetch: Fetch) {
    this.#fetch = fetch
  }

  add(text: string): void {
    if ((this.#bytes += Buffer.byteLength(text)) > maxEditBytes) throw new LimitError('a handler writes at most 3 MiB')
    this.#unsent.push(text)
  }

  /** The read sees the edits that were added before this call. */
  read<T>(selection: Selection, convert: (page: Page) => T): Promise<T> {
    const seen = this.#sent + this.#unsent.length
    this.#pendingReads++
    const result = Promise.resolve(this.#lastRead)
      .then(() => {
        if (this.#ended)
          throw runHasEnded(new Error('a collection was read after its handler had returned: await the read'))
        const edits = this.#unsent.splice(0, seen - this.#sent)
        this.#sent = seen
        return this.#fetch(selection, edits)
      })
      .finally(() => this.#pendingReads--)
      .then(convert)
    this.#lastRead = result.catch(() => {}) // also keeps a read that nobody awaits from ending the process
    return result
  }

  /** Throws if a read is under way. The handler's changes may then rest on a promise in place of a value. */
  checkAwaited(): void {
    if (this.#pendingReads > 0)
      throw new Error('the handler has returned before a read of a collection had ended: await the read')
  }

  /** Ends the run, and returns the edits for its result. */
  end(): readonly string[] {
    this.#ended = true
    return this.#unsent
  }
}
