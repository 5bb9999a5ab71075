import { isDeepEqualData, type UIMessage } from 'ai'
import type { Chunk, Content, Entry, Progress } from '../chunks.js'
import { type FileRef, filesOf, type HasFiles, placeholderOf, withFiles } from '../files.js'
import type { Schemas } from '../fold.js'
import type { Seen } from '../session/requests.js'
import { readRest } from '../transfer.js'
import type { FileCache } from './file-cache.js'
import { type Link, Serial } from './link.js'
import { toShown, Transcript } from './transcript.js'

export interface MirrorOptions extends Schemas {
  pageSize: number
  loadFiles: boolean
  /** Is called after each change. */
  onchange(): void
}

const entriesMax = 1000
const cutText = 'The answer was cut off.'
const idle = { running: false, error: null, isOwn: true }

/**
 * A page's copy of the latest messages of a chat. Updates run one at a time, so the page only shows states that the
 * session has had.
 */
export class Mirror {
  transcripts: Transcript[] = []
  queue: UIMessage[] = []
  /** The status of the last message. */
  status: Pick<Content, 'running' | 'error' | 'isOwn'> = idle
  /** The id of the session's last push as of the latest refresh. Undefined until the session has responded. */
  lastPush: string | undefined
  readonly #jobs = new Serial()
  #queued = new Map<string, UIMessage & HasFiles>()
  #removals: number | undefined
  #isLoaded = false
  #nextRefresh: Promise<void> | undefined

  constructor(
    private readonly link: Link,
    private readonly files: FileCache,
    private readonly options: MirrorOptions,
  ) {}

  get last(): Transcript | undefined {
    return this.transcripts.at(-1)
  }
  get seen(): Seen {
    return { last: this.last?.entry.number ?? 0, seen: this.last?.length }
  }
  get isLoaded(): boolean {
    return this.#isLoaded
  }
  get hasOlder(): boolean {
    return (this.transcripts[0]?.entry.prev ?? 0) > 0
  }

  /** Reads the chat's changes. Resolves when this copy has everything that the session had at the time of the call. */
  refresh(): Promise<void> {
    return (this.#nextRefresh ??= this.#change(async () => {
      this.#nextRefresh = undefined
      await this.#read(false)
    }))
  }

  /** Opens the session unless it exists. */
  async open(): Promise<void> {
    if (!this.link.exists) await this.#change(() => this.#read(true))
  }

  /**
   * Adds pushed chunks to the running answer. Resolves to false if this copy lacks the answer or earlier chunks, and so
   * needs a refresh.
   */
  addProgress({ number, at, chunks }: Progress): Promise<boolean> {
    return this.#change(async () => {
      const { last } = this
      if (last?.entry.number !== number || !last.add(at, chunks as Chunk[])) return false
      await last.build()
      return true
    })
  }

  /** Adds a page of older messages. */
  loadOlder(): Promise<void> {
    return this.#change(async () => {
      const last = this.transcripts[0]?.entry.prev
      if (!last) return
      const older = (await this.link.session.query('entries', { last, limit: this.options.pageSize })).map(entry =>
        this.#newTranscript(entry),
      )
      await Promise.all(older.map(transcript => this.#catchUp(transcript, false)))
      this.transcripts = [...older.filter(transcript => transcript.message), ...this.transcripts]
    })
  }

  /**
   * Downloads the file of a placeholder, updates the messages that refer to the file, and resolves to the file's value.
   */
  async loadFile(placeholder: string): Promise<unknown> {
    const ref = this.#refs().find(other => placeholderOf(other) === placeholder)
    if (ref) await this.#loadAndShow(ref)
    return ref && this.files.valueOf(ref)
  }

  /**
   * Drops all messages and files from this copy. Call it when the session has ended, or may have been restored to an
   * older state.
   */
  forget(): Promise<void> {
    return this.#change(() => {
      this.transcripts = []
      this.#queued.clear()
      this.status = idle
      this.#isLoaded = false
      this.files.forget(() => true)
      this.#showQueue()
    })
  }

  #change<T>(job: () => T | Promise<T>): Promise<T> {
    return this.#jobs.run(async () => {
      const result = await job()
      this.options.onchange()
      return result
    })
  }

  async #read(open: boolean): Promise<void> {
    while (!(await this.#tryRead(open))) continue
    this.#isLoaded = true
  }

  /**
   * Tries once to bring this copy up to date. Resolves to false if the chat changed between the queries, so that the
   * caller must retry.
   */
  async #tryRead(open: boolean): Promise<boolean> {
    const snapshot = await this.link.reach(
      session => session.snapshot('status', { limit: this.options.pageSize }),
      open,
    )
    if (!snapshot) return true
    const { entries, queue, removals } = snapshot.value
    const hasRemovals = removals !== this.#removals
    const known = new Map(this.transcripts.map(transcript => [transcript.entry.number, transcript]))
    const listed = await this.#listKnown(entries, hasRemovals)
    const transcripts = listed.map(entry => known.get(entry.number) ?? this.#newTranscript(entry))
    const contents = await Promise.all(
      transcripts.map(async (transcript, i) => {
        // Skip messages that cannot have changed. Only the last message grows, but one whose entry has changed may have
        // been the last meanwhile.
        const isFinal =
          transcript.message &&
          transcript !== this.last &&
          i < listed.length - 1 &&
          isDeepEqualData(transcript.entry, listed[i])
        const content = isFinal ? undefined : await this.#catchUp(transcript, this.#isLoaded)
        transcript.entry = listed[i]!
        return content
      }),
    )
    const status = contents.at(-1)
    if (status && !status.isLast) return false
    if ((transcripts.at(-1)?.length ?? 0) > (status?.length ?? Infinity)) {
      // The page has more chunks than the session, because a full chat could not store the end of the answer. Read the
      // answer again.
      this.transcripts = this.transcripts.filter(transcript => transcript !== transcripts.at(-1))
      return false
    }
    await this.#readQueue(queue, hasRemovals)
    const before = this.#refs()
    this.transcripts = transcripts.filter(transcript => transcript.message)
    this.status = status
      ? { ...status, error: status.error ?? (!status.running && this.last?.isCut ? cutText : null) }
      : idle
    this.lastPush = snapshot.lastPush
    this.#removals = removals
    this.#showQueue()
    this.#settleFiles(before)
    return true
  }

  /** Returns `latest`, preceded by the current entries of the older messages that the page has already loaded. */
  async #listKnown(latest: Entry[], hasRemovals: boolean): Promise<Entry[]> {
    const known = this.transcripts.map(transcript => transcript.entry)
    const last = latest[0]?.prev ?? 0
    const oldest = known[0]?.number ?? Infinity
    if (last < oldest) return latest
    const joint = known.findIndex(entry => entry.number === last)
    if (joint >= 0 && !hasRemovals) return [...known.slice(0, joint + 1), ...latest]
    const older = await this.link.session.query('entries', {
      last,
      limit: Math.min(known.length + this.options.pageSize, entriesMax),
    })
    return [...older.filter(entry => entry.number >= oldest), ...latest]
  }

  #newTranscript(entry: Entry): Transcript {
    const { dataPartSchemas, messageMetadataSchema } = this.options
    return new Transcript(entry, this.files, { dataPartSchemas, messageMetadataSchema })
  }

  /**
   * Reads the items that `transcript` lacks, and rebuilds its message. `isNews` is false when loading history, which
   * does not trigger the page's callbacks.
   */
  async #catchUp(transcript: Transcript, isNews: boolean): Promise<Content> {
    const { entry, items } = transcript
    const content = await readRest(this.link.session, entry.number, items.length, added =>
      transcript.add(items.length, added),
    )
    if (!isNews && !transcript.message) transcript.skipNews(content.running)
    // Download files before the message is shown, except for data URLs, which can follow later. A new answer waits for
    // those too, as with the AI SDK alone.
    const waitsForURLs = isNews && entry.role === 'assistant'
    const needed = items
      .slice(transcript.length)
      .flatMap(filesOf)
      .filter(ref => ref.isJSON || (this.options.loadFiles && (waitsForURLs || !ref.prefix)))
    for (const ref of needed) await this.files.load(ref, true)
    await transcript.build()
    return content
  }

  async #readQueue(ids: readonly string[], hasRemovals: boolean): Promise<void> {
    const messages = await Promise.all(
      ids.map(async id => (!hasRemovals && this.#queued.get(id)) || (await this.link.session.query('queued', { id }))),
    )
    this.#queued = new Map(messages.flatMap(message => (message ? [[message.id, message]] : [])))
  }

  #showQueue(): void {
    const shown = [...this.#queued.values()].map(message => toShown(withFiles(message, this.files.valueOf)))
    if (!isDeepEqualData(shown, this.queue)) this.queue = shown
  }

  #refs(): FileRef[] {
    return [...this.transcripts.flatMap(transcript => transcript.refs), ...[...this.#queued.values()].flatMap(filesOf)]
  }

  /** Evicts from the cache the files in `before` that no message refers to any more. */
  #settleFiles(before: readonly FileRef[]): void {
    const used = new Set(this.#refs().map(ref => ref.id))
    const unused = new Set(before.map(ref => ref.id).filter(id => !used.has(id)))
    this.files.forget(id => unused.has(id))
  }

  /** Loads the files that the messages lack, the newest first. It rejects with the first failure. */
  async loadMissingFiles(): Promise<void> {
    const refs = this.#refs().reverse()
    for (const ref of refs) this.files.note(ref)
    for (const ref of this.options.loadFiles ? refs : [])
      if (this.files.valueOf(ref) === undefined) await this.#loadAndShow(ref)
  }

  async #loadAndShow(ref: FileRef): Promise<void> {
    await this.files.load(ref, false)
    if (this.files.valueOf(ref) === undefined) return
    await this.#change(async () => {
      for (const transcript of this.transcripts)
        if (transcript.refs.some(({ id }) => id === ref.id)) await transcript.build(true)
      this.#showQueue()
    })
  }
}
