import type { UIMessage } from 'ai'
import { type OpenCall, trackAll } from '../calls.js'
import { type Chunk, type Entry, liveChunks, type Placed, rewindOf } from '../chunks.js'
import { type FileRef, filesOf, toPassiveURL, withFiles } from '../files.js'
import { Fold, type Schemas } from '../fold.js'
import type { FileCache } from './file-cache.js'

/**
 * A page's copy of one stored message: its content as stored (for an answer, a list of chunks), and the UIMessage that
 * is built from that content.
 */
export class Transcript {
  /** The message's content as stored: the chunks of an answer, or a single UIMessage for any other role. The array only grows. */
  readonly items: any[] = []
  /** The message built from `items`, as a new object after each change. Undefined until the first `build`. */
  message: UIMessage | undefined
  calls: readonly OpenCall[] = []
  /** The error with which the AI SDK rejected one of this answer's chunks while building the message, if any. */
  foldError: Error | undefined
  /** How many elements of `items` have been applied to `message` so far. */
  length = 0
  /** The chunks from this index on have not been passed to the page's callbacks. */
  #reported = 0
  #fold: Fold | undefined

  constructor(
    public entry: Entry,
    private readonly files: FileCache,
    private readonly schemas: Schemas,
  ) {}

  get refs(): FileRef[] {
    return this.items.flatMap(filesOf)
  }

  /**
   * Whether this is an answer that lacks its final `finish` chunk, for example because the session was restored from a
   * backup taken in mid-answer. False for an answer that `importChat` is still storing.
   */
  get isCut(): boolean {
    return this.entry.role === 'assistant' && !['finish', 'part'].includes(this.items.at(-1)?.type)
  }

  /**
   * Appends `items`, which start at the index `at` of the message's content, and skips those that are already here.
   * Returns false, and adds nothing, if that would leave a gap.
   */
  add(at: number, items: readonly unknown[]): boolean {
    if (at > this.items.length) return false
    for (const item of items.slice(this.items.length - at)) this.items.push(item)
    return true
  }

  /**
   * Marks the chunks loaded so far as history, so that they do not trigger callbacks such as `onData`. If the answer is
   * still being written (`isRunning`), the chunks of its current run, from the last `start` chunk on, still trigger
   * them.
   */
  skipNews(isRunning: boolean): void {
    this.#reported = isRunning ? this.items.findLastIndex(chunk => chunk.type === 'start') : this.items.length
  }

  /** Returns the answer's chunks that `message` includes but the page's callbacks have not seen yet, and marks them as seen. */
  takeNews(): Placed[] {
    const from = this.#reported
    this.#reported = Math.max(from, this.length)
    if (this.entry.role !== 'assistant') return []
    return this.items.slice(from, this.length).map((chunk, i) => ({ at: from + i, chunk: this.#withFiles(chunk) }))
  }

  chunkAt(index: number): Chunk {
    return this.#withFiles(this.items[index])
  }

  /**
   * Applies new items to `message`. With `anew`, rebuilds the message from all items, as is needed after a file has
   * been downloaded.
   */
  async build(anew = false): Promise<void> {
    const added: Chunk[] = this.items.slice(this.length)
    if (this.items.length === 0 || (added.length === 0 && !anew)) return
    if (this.entry.role === 'assistant') {
      await this.#foldIn(added, anew || added.some(chunk => rewindOf(chunk) !== undefined))
      this.calls = trackAll(this.calls, added, this.length)
    }
    this.message = toShown(this.#fold?.message ?? this.#withFiles(this.items[0]))
    this.length = this.items.length
  }

  async #foldIn(added: readonly Chunk[], anew: boolean): Promise<void> {
    // Validate only newly arriving chunks with the page's schemas. The AI SDK does not validate a loaded history
    // either.
    const schemas = this.#reported < this.items.length && !this.foldError ? this.schemas : undefined
    const isFirst = !this.#fold || anew
    const fold = (this.#fold = isFirst ? new Fold(this.entry.id, schemas) : this.#fold!)
    await fold.add(
      (isFirst ? liveChunks(this.items).map(placed => placed.chunk) : added).map(chunk => this.#withFiles(chunk)),
    )
    this.foldError ??= fold.error
  }

  #withFiles<T extends object>(item: T): T {
    return withFiles(item, this.files.valueOf)
  }
}

/** Returns a copy of a message for display, with file URLs that cannot run scripts; see `toPassiveURL`. */
export function toShown(message: UIMessage): UIMessage {
  const parts = message.parts.map(part =>
    part.type === 'file' || part.type === 'reasoning-file' ? { ...part, url: toPassiveURL(part.url) } : { ...part },
  )
  return { ...message, parts }
}
