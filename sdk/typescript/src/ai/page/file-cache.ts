import { download, type FileRef, type NewFile, placeholderOf, toPassiveURL, upload } from '../files.js'
import { type Link, Serial } from './link.js'

/** Caches the files that a page has uploaded or downloaded, so that each is transferred only once. */
export class FileCache {
  readonly #files = new Map<string, { ref: FileRef; value?: unknown; loading?: Promise<void> }>()
  readonly #downloads = new Serial()

  constructor(private readonly link: Link) {}

  valueOf = (ref: FileRef): unknown => this.#files.get(ref.id)?.value

  /** Returns the known file whose data URL or placeholder is `url`. */
  find = (url: string): FileRef | undefined => {
    const has = (value: unknown) => typeof value === 'string' && (value === url || toPassiveURL(value) === url)
    return [...this.#files.values()].find(({ ref, value }) => ref.prefix && (url === placeholderOf(ref) || has(value)))
      ?.ref
  }

  /** Registers a file that a message refers to, without downloading it. */
  note(ref: FileRef): void {
    if (!this.#files.has(ref.id)) this.#files.set(ref.id, { ref })
  }

  /**
   * Downloads a file into the cache, unless it is there already. If the session has deleted the file, resolves without
   * caching a value. With `isUrgent` the download starts at once. Other downloads run one at a time.
   */
  load(ref: FileRef, isUrgent: boolean): Promise<void> {
    this.note(ref)
    const file = this.#files.get(ref.id)!
    const read = async () => {
      if (this.#files.get(ref.id) !== file) return
      file.value ??= await download(ref, index => this.link.session.query('file', { id: ref.id, index }))
    }
    return (file.loading ??= (isUrgent ? read() : this.#downloads.run(read)).finally(() => {
      file.loading = undefined
    }))
  }

  /**
   * Uploads files to the chat. If one fails, all are discarded. An abort takes effect after the piece that is being
   * sent.
   */
  async store(files: readonly NewFile[], signal?: AbortSignal): Promise<void> {
    try {
      for (const file of files) {
        await upload(file, piece => {
          signal?.throwIfAborted()
          return this.link.session.call('upload', piece)
        })
      }
    } catch (error) {
      this.discard(files.map(file => file.ref.id))
      throw error
    }
    for (const { ref, value } of files) this.#files.set(ref.id, { ref, value })
  }

  /**
   * Asks the session to delete uploaded files that no message will use. If the request fails, the session deletes them
   * after an hour.
   */
  discard(ids: readonly string[]): void {
    this.forget(id => ids.includes(id))
    if (ids.length > 0) this.link.session.call('discard', [...ids]).catch(() => {})
  }

  /** Evicts from the cache the files for whose id `isUnused` returns true. */
  forget(isUnused: (id: string) => boolean): void {
    for (const id of [...this.#files.keys()].filter(isUnused)) this.#files.delete(id)
  }
}
