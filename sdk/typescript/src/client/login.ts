import { BatonError } from './errors.js'
import { now } from './time.js'

/** A user's token, or a function that gets a session's id and returns a token. Null and '' mean an anonymous user. */
export type Credentials =
  string | null | ((session: string) => string | null | undefined | Promise<string | null | undefined>)

/** A result of the application's `credentials` function, and the session id that was passed to the function. */
export interface Answer {
  value: unknown
  id: string
}

/**
 * How long the client first waits for the `credentials` function. After that, it assumes that the call hangs, and calls
 * the function again.
 */
export const answerMs = 5000

/**
 * One user's login on a client, which lasts from `connect` or `logIn` until `logOut`. Each session handle belongs to
 * the login during which it was created.
 */
export class Login {
  /** The connection state that all session handles report once the login has ended. Undefined until then. */
  ended: { is: 'ended'; error: BatonError } | undefined
  /**
   * An opaque name for the user, from the first node that accepted the user's token. Later connections and requests
   * send it, so that nodes refuse a token of another user.
   */
  identityTag: string | undefined
  readonly #watchers = new Set<() => unknown>()
  readonly #asking = new Map<string, { answer: Promise<Answer>; until: number }>()

  constructor(readonly credentials: Credentials | undefined) {}

  /** Throws `logged_out` if the login has ended. */
  check(): void {
    if (this.ended) throw this.ended.error
  }

  /** Calls `watcher` when the login ends. Returns a function that removes the watcher. */
  watch(watcher: () => unknown): () => void {
    this.#watchers.add(watcher)
    return () => void this.#watchers.delete(watcher)
  }

  /**
   * Records `tag`, the opaque name for the user that a node returns when it accepts a token. Null and '' are ignored.
   * Ends the login if the tag differs from the first one, which happens if two concurrent first requests carried the
   * tokens of different users.
   */
  noteAdmission(tag: string | null): void {
    if (tag && tag !== (this.identityTag ??= tag)) this.endForOtherUser()
  }

  endForOtherUser(): void {
    void this.end('the credentials name another user than before')
  }

  /**
   * Ends the login, and calls the watchers synchronously. Resolves when the promises that they return have resolved.
   */
  async end(why = 'the user has logged out'): Promise<void> {
    this.ended ??= { is: 'ended', error: new BatonError('logged_out', `${why}: get a new handle after logIn`) }
    await Promise.all([...this.#watchers].map(watcher => watcher()))
  }

  /**
   * Calls the `credentials` function for the session `id`. Concurrent requests for the same id share one call. So do
   * requests for different ids, if the function has no parameter and the caller does not demand a token for exactly
   * this session with `needsOwn`.
   */
  ask(id: string, needsOwn: boolean): Promise<Answer> {
    const getToken = this.credentials as Exclude<Credentials, string | null>
    const key = getToken.length > 0 || needsOwn ? id : ''
    const running = this.#asking.get(key)
    if (running && now() < running.until) return running.answer
    const answer: Promise<Answer> = (async () => ({ value: await getToken(id), id }))().finally(() => {
      if (this.#asking.get(key)?.answer === answer) this.#asking.delete(key)
    })
    this.#asking.set(key, { answer, until: now() + answerMs / 2 })
    return answer
  }
}
