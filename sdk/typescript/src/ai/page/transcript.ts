import type { UIMessage } from 'ai'
import { type OpenCall, trackAll } from '../calls.js'
import { type Chunk, type Entry, liveChunks, type Placed, rewindOf } from '../chunks.js'
import { type FileRef, filesOf, toPassiveURL, withFiles } from '../files.js'
import { Fold, type Schemas } from '../fold.js'
import type { FileCache } from './file-cache.js'

/** A page's copy of one stored message: its raw items, and the UIMessage that is built from them. */
export class Transcript {
  /** The message, or the chunks of the answer. The array only grows. */
  readonly items: any[] = []
  /** The message built from `items`, as a new object after each change. Undefined until the first `build`. */
  message: UIMessage | undefined
  calls: readonly OpenCall[] = []
  /** Why the AI SDK has refused a chunk. */
  foldError: Error | undefined
  /** The number of items that `message` includes. */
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
   * Whether this is an answer without its final `finish` chunk, as after a restore. An answer that is being imported
   * does not count.
   */
  get isCut(): boolean {
    return this.entry.role === 'assistant' && !['finish', 'part'].includes(this.items.at(-1)?.type)
  }

  /** Adds items from the index `at` on. It returns false, and does nothing, if earlier ones are missing. */
  add(at: number, items: readonly unknown[]): boolean {
    if (at > this.items.length) return false
    for (const item of items.slice(this.items.length - at)) this.items.push(item)
    return true
  }

  /**
   * Keeps the chunks loaded so far from being passed to the page's callbacks. With `isRunning`, those since the last
   * `start` chunk are still passed.
   */
  skipNews(isRunning: boolean): void {
    this.#reported = isRunning ? this.items.findLastIndex(chunk => chunk.type === 'start') : this.items.length
  }

  /** Returns the chunks that `build` has added since the last call. */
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
