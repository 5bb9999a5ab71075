import type { Page, Selection } from './protocol.js'
import { LimitError } from './refusals.js'
import { runHasEnded } from './strays.js'

/**
 * Reads from a collection at the node. `edits` are the run's unsent edits as JSON texts, which the node applies first.
 * `isLoad` is true if the read is for building the session's `memory` object.
 */
export type Fetch = (selection: Selection, edits: readonly string[], isLoad?: boolean) => Promise<Page>

// The size limit of one handler's changes to lists and maps, as JSON. It leaves room for the 3 MiB of values that the
// node accepts from a handler, which take 4 MiB in base64.
const maxEditBytes = 6 << 20

// The most reads that may accompany another.
const maxFurtherReads = 256

/** A read that waits for its turn. It sees `seen` edits. Its `page` may have arrived with that of an earlier read. */
interface Read {
  selection: Selection
  seen: number
  page?: Page
}

/**
 * Buffers one handler run's edits of collections until the next read or the result carries them to the node. Sends the
 * run's reads in order. Those that wait together, with no edit between them, share a message.
 */
export class Edits {
  readonly #fetch: Fetch
  readonly #unsent: string[] = []
  readonly #waiting: Read[] = []
  #takesFurtherReads = true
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

  /**
   * Reads from a collection, after the earlier reads have ended. The read sees the edits that were added before this
   * call.
   */
  read<T>(selection: Selection, convert: (page: Page) => T): Promise<T> {
    this.#waiting.push({ selection, seen: this.#sent + this.#unsent.length })
    this.#pendingReads++
    const result = Promise.resolve(this.#lastRead)
      .then(() => this.#readNext())
      .finally(() => this.#pendingReads--)
      .then(convert)
    this.#lastRead = result.catch(() => {}) // also keeps a read that nobody awaits from ending the process
    return result
  }

  #readNext(): Page | Promise<Page> {
    const { selection, seen, page } = this.#waiting.shift()!
    if (this.#ended)
      throw runHasEnded(new Error('a collection was read after its handler had returned: await the read'))
    if (page) return page
    const edits = this.#unsent.splice(0, seen - this.#sent)
    this.#sent = seen
    const further = this.#takesFurtherReads ? this.#waiting.slice(0, maxFurtherReads).filter(r => r.seen === seen) : []
    if (further.length === 0) return this.#fetch(selection, edits)
    return this.#fetch({ ...selection, also: further.map(read => read.selection) }, edits).then(first => {
      this.#takesFurtherReads = first.also !== undefined
      first.also?.forEach((page, i) => (further[i]!.page = page))
      return first
    })
  }

  /**
   * Throws if a read is still pending. The handler has then missed an `await`, and may have used a promise in place of
   * a value.
   */
  checkAwaited(): void {
    if (this.#pendingReads > 0)
      throw new Error('the handler has returned before a read of a collection had ended: await the read')
  }

  /**
   * Called when the handler has ended. Makes further reads fail, and returns the collection edits that were not sent
   * yet, which the caller must send with the handler's result.
   */
  end(): readonly string[] {
    this.#ended = true
    return this.#unsent
  }
}
