import { BatonError } from './errors.js'
import { now } from './time.js'

/** A user's token, or a function that gets a session's id and returns a token. Null and '' mean an anonymous user. */
export type Credentials =
  string | null | ((session: string) => string | null | undefined | Promise<string | null | undefined>)

/** A result of the function for credentials, and the id with which the function was called. */
export interface Answer {
  value: unknown
  id: string
}

/** A call of the function that takes longer may never return, so the function is called again. */
export const answerMs = 5000

/** The user of a client, from `connect` or `logIn` to `logOut`. Each handle belongs to one login. */
export class Login {
  /** Is set by `end`. */
  ended: { is: 'ended'; error: BatonError } | undefined
  /** Stands for the user since the first admission. Later attaches and requests repeat it, so that nodes admit no other user. */
  identityTag: string | undefined
  readonly #watchers = new Set<() => unknown>()
  readonly #asking = new Map<string, { answer: Promise<Answer>; until: number }>()

  constructor(readonly credentials: Credentials | undefined) {}

  /** Throws after the end. */
  check(): void {
    if (this.ended) throw this.ended.error
  }

  /** Calls `watcher` at the end, unless the returned function was called before. */
  watch(watcher: () => unknown): () => void {
    this.#watchers.add(watcher)
    return () => void this.#watchers.delete(watcher)
  }

  /**
   * Notes the tag with which a node has admitted the client, and ends the login if it is not the first tag. That happens if two
   * first attempts have had the tokens of different users.
   */
  noteAdmission(tag: string | null): void {
    if (tag && tag !== (this.identityTag ??= tag)) this.endForOtherUser()
  }

  endForOtherUser(): void {
    void this.end('the credentials name another user than before')
  }

  /** Calls the watchers at once, and resolves when their promises have. */
  async end(why = 'the user has logged out'): Promise<void> {
    this.ended ??= { is: 'ended', error: new BatonError('logged_out', `${why}: get a new handle after logIn`) }
    await Promise.all([...this.#watchers].map(watcher => watcher()))
  }

  /**
   * Calls the function for credentials. Handles that ask at the same time share one call if they have the same id, or if the
   * function has no parameter and `needsOwn` is not set.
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
