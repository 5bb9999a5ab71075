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
  /** Is called after each update of the page's copy of the chat. */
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
  /** Whether the last answer is still being written, its error text, and whether it counts as requested by this page's user. */
  status: Pick<Content, 'running' | 'error' | 'isOwn'> = idle
  /**
   * The id of the newest push that the last refresh already reflects. The page subscribes to the pushes after this id.
   * Undefined until the session has responded.
   */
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

  /** Creates the chat's session and loads it, unless the session is already known to exist. */
  async open(): Promise<void> {
    if (!this.link.exists) await this.#change(() => this.#read(true))
  }

  /**
   * Adds pushed chunks to the answer with the message number `number`, from the chunk index `at` on. Resolves to false
   * if the page lacks that answer or the chunks before `at`. The caller must then call `refresh`.
   */
  addProgress({ number, at, chunks }: Progress): Promise<boolean> {
    return this.#change(async () => {
      const { last } = this
      if (last?.entry.number !== number || !last.add(at, chunks as Chunk[])) return false
      await last.build()
      return true
    })
  }

  /** Loads up to `pageSize` messages that precede the oldest loaded one. */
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
   * Downloads the file that a placeholder URL (`baton-file:ID`) stands for, and puts its content into the messages that
   * refer to it. Resolves to that content, such as a data URL, or to undefined if the file is unknown or deleted.
   */
  async loadFile(placeholder: string): Promise<unknown> {
    const ref = this.#refs().find(other => placeholderOf(other) === placeholder)
    if (ref) await this.#loadAndShow(ref)
    return ref && this.files.valueOf(ref)
  }

  /**
   * Drops all messages and files from the page's copy of the chat. Call it when the session has ended, or may have been
   * restored to an older state.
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
   * Tries once to bring the page's copy of the chat up to date. Resolves to false if the chat changed between the
   * queries, so that the caller must retry. With `open`, a missing session is created.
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
        // Do not read a loaded message again if its content cannot have changed. Only the chat's last message can grow,
        // so read the previous and the current last message, and any whose metadata has changed: it may have been the
        // last in between.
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
      // The page has more chunks than the session, because the chat reached its storage limit before the last pushed
      // chunks were stored. Read the answer again.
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

  /**
   * Returns the metadata of all messages that the page should show: the older messages back to the oldest loaded one,
   * followed by `latest`. `hasRemovals` means that messages were removed since the last refresh, so the older ones must
   * be listed again.
   */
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
   * Fetches the content that the page's copy of a message lacks, rebuilds the message, and resolves to the last reply
   * of the query `content`. `isNews` is false when loading history, which does not trigger callbacks such as `onData`.
   */
  async #catchUp(transcript: Transcript, isNews: boolean): Promise<Content> {
    const { entry, items } = transcript
    const content = await readRest(this.link.session, entry.number, items.length, added =>
      transcript.add(items.length, added),
    )
    if (!isNews && !transcript.message) transcript.skipNews(content.running)
    // Download a message's files before showing it. Attachments (data URLs) may load later, except in a newly arriving
    // answer, where the application expects real URLs, as it would get without Baton.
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
