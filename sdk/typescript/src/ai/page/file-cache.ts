import { download, type FileRef, type NewFile, placeholderOf, toPassiveURL, upload } from '../files.js'
import { type Link, Serial } from './link.js'

/** The files that a page has sent or loaded. Each passes the network once. */
export class FileCache {
  readonly #files = new Map<string, { ref: FileRef; value?: unknown; loading?: Promise<void> }>()
  readonly #downloads = new Serial()

  constructor(private readonly link: Link) {}

  valueOf = (ref: FileRef): unknown => this.#files.get(ref.id)?.value

  /** Returns the file that a message has as a URL, or as a placeholder. */
  find = (url: string): FileRef | undefined => {
    const has = (value: unknown) => typeof value === 'string' && (value === url || toPassiveURL(value) === url)
    return [...this.#files.values()].find(({ ref, value }) => ref.prefix && (url === placeholderOf(ref) || has(value)))
      ?.ref
  }

  /** Notes that a message has a file. */
  note(ref: FileRef): void {
    if (!this.#files.has(ref.id)) this.#files.set(ref.id, { ref })
  }

  /** Resolves when `valueOf` has the file, or the chat no longer has it. A file that is not urgent waits for the others of its kind. */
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

  /** Stores files in the chat, or none of them. After an abort it ends with the present piece. */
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

  /** Lets the chat delete files that no message will have. If that fails, it does so after an hour. */
  discard(ids: readonly string[]): void {
    this.forget(id => ids.includes(id))
    if (ids.length > 0) this.link.session.call('discard', [...ids]).catch(() => {})
  }

  /** Forgets the files for which `isUnused` is true. */
  forget(isUnused: (id: string) => boolean): void {
    for (const id of [...this.#files.keys()].filter(isUnused)) this.#files.delete(id)
  }
}
