import type { Page, Selection } from './protocol.js'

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
  #ended = false

  constructor(fetch: Fetch) { this.#fetch = fetch }

  add(text: string): void {
    if ((this.#bytes += Buffer.byteLength(text)) > maxEditBytes) throw new RangeError('a handler writes at most 3 MiB')
    this.#unsent.push(text)
  }

  /** The read sees the edits that were added before this call. */
  read<T>(selection: Selection, convert: (page: Page) => T): Promise<T> {
    const seen = this.#sent + this.#unsent.length
    const result = Promise.resolve(this.#lastRead).then(() => {
      if (this.#ended) throw new Error('a collection was read after its handler had returned: await the read')
      const edits = this.#unsent.splice(0, seen - this.#sent)
      this.#sent = seen
      return this.#fetch(selection, edits)
    }).then(convert)
    this.#lastRead = result.catch(() => {}) // also keeps a read that nobody awaits from ending the process
    return result
  }

  /** Ends the run, and returns the edits for its result. */
  end(): readonly string[] {
    this.#ended = true
    return this.#unsent
  }
}
