import type { Chunk, Progress } from '../chunks.js'
import { hasCode, isAway, type Link, sleep } from './link.js'
import type { Mirror } from './mirror.js'

/** The pause after a failure, and between two looks at a chat that does not exist. It doubles up to these bounds. */
const pauseMsMin = 250
const retryMsMax = 15_000
const lookMsMax = 2000

const goneCodes = ['session_closed', 'session_expired', 'unknown_session']
const finalCodes = ['revoked', 'permission_denied']

export interface FollowerEvents {
  /** Gets a data part that is not stored. */
  ontransient(chunk: Chunk): void
  /** Gets the error that keeps the page from following, or undefined once it follows again. */
  onerror(error: Error | undefined): void
}

/** Keeps a mirror up to date, whichever tab or device changes the chat, until `end`, or until the access has ended. */
export class Follower {
  readonly #ended = new AbortController()
  #wake = new AbortController()
  #isLoadingFiles = false
  #lacksFiles = false

  constructor(
    private readonly link: Link,
    private readonly mirror: Mirror,
    private readonly events: FollowerEvents,
  ) {
    void this.#run()
  }

  get isEnded(): boolean {
    return this.#ended.signal.aborted
  }

  end(): void {
    this.#ended.abort()
    this.#wake.abort()
  }

  /** Tells that the page has opened the session. */
  wake(): void {
    this.#wake.abort()
  }

  /** Resolves when the mirror has all that the session had at this call, or when the follower has ended. It never fails. */
  async refresh(): Promise<void> {
    await this.#persist(() => this.mirror.refresh())
    this.loadFiles()
  }

  /** Loads the files that the mirror lacks, beside its other work. */
  loadFiles(): void {
    this.#lacksFiles = true
    if (this.#isLoadingFiles) return
    this.#isLoadingFiles = true
    void this.#persist(async () => {
      do {
        this.#lacksFiles = false
        await this.mirror.loadMissingFiles()
      } while (this.#lacksFiles && !this.isEnded)
    }).finally(() => {
      this.#isLoadingFiles = false
    })
  }

  async #run(): Promise<void> {
    while (!this.isEnded) {
      await this.refresh()
      for (let ms = pauseMsMin; !this.link.exists && !this.isEnded; ms = Math.min(2 * ms, lookMsMax)) {
        await sleep(ms, this.#wake.signal)
        this.#wake = new AbortController()
        if (!this.link.exists) await this.refresh()
      }
      await this.#followPushes()
    }
  }

  /** Resolves when the follower has ended, the chat was deleted, or the user has logged out. */
  async #followPushes(): Promise<void> {
    const { session } = this.link
    let after = this.mirror.lastPush
    await this.#persist(async () => {
      if (session !== this.link.session || !this.link.exists) return
      for await (const event of session.pushes({ after, signal: this.#ended.signal })) {
        after = event.id
        if (event.type === 'gap' && event.missed === 0) void this.mirror.forget()
        if (event.type === 'gap' || event.topic === 'changed') void this.refresh()
        else if (event.topic === 'answer' && event.value.value) void this.#addProgress(event.value.value)
      }
      if (!this.isEnded) await this.mirror.refresh() // fails with the reason
    })
  }

  async #addProgress(progress: Progress): Promise<void> {
    const isAdded = this.mirror.addProgress(progress)
    for (const chunk of progress.transient ?? []) this.events.ontransient(chunk)
    if (!(await isAdded)) await this.refresh()
  }

  /** Repeats some work until it succeeds, or until the follower ends. */
  async #persist(work: () => Promise<void>): Promise<void> {
    let isReported = false
    for (let ms = pauseMsMin; !this.isEnded; ms = Math.min(2 * ms, retryMsMax)) {
      const { session } = this.link
      try {
        await work()
        if (isReported) this.events.onerror(undefined)
        return
      } catch (error) {
        if (this.isEnded) return
        if (hasCode(error, 'logged_out', ...goneCodes) && session === this.link.session) await this.#startOver()
        if (hasCode(error, ...goneCodes)) continue
        if (hasCode(error, ...finalCodes)) return this.#fail(error as Error)
        if (!isAway(error) && !isReported) this.events.onerror(error as Error)
        isReported ||= !isAway(error)
        await sleep(isAway(error) || hasCode(error, 'logged_out') ? Math.min(ms, 1000) : ms, this.#ended.signal)
      }
    }
  }

  /** Forgets the chat. The next attempt takes a new handle, which may be of another user, or reach a new chat with this id. */
  async #startOver(): Promise<void> {
    if (!this.link.exists) return
    this.link.exists = false
    await this.mirror.forget()
  }

  #fail(error: Error): void {
    this.end()
    this.events.onerror(error)
  }
}
