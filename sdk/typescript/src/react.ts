// React hooks for the handles of baton-sdk/client. It does not import the client itself, so handles from /baton.js work too.
import { useMemo, useSyncExternalStore } from 'react'
import { fingerprint } from './client/integers.js'
import type { Membership } from './client/page.js'
import type { Session } from './client/session.js'
import type { Presence } from './client/signals.js'
import type { AnyType, Arguments, PresenceOf, Queries, Reply } from './client/types.js'

export interface QueryOptions {
  /** Also runs the query when it has not run for so long, to see changes that push nothing. */
  pollMs?: number
}

export interface QueryResult<Data> {
  /** The latest reply, or undefined before the first. It stays during an error other than `logged_out`, and keeps its identity while replies are equal. */
  data: Data | undefined
  /** Why the latest run has failed, or why the pushes have ended: usually a BatonError. */
  error: Error | undefined
  /** Runs the query again. */
  refresh(): void
}

/**
 * Runs a query, and runs it again after each push that the page receives from the session. A change that pushes nothing shows
 * only after `refresh` or `pollMs`. `input` is JSON, and is compared by value. `session` is compared by identity, so create it
 * outside the component or with useMemo. Without a session, nothing runs.
 */
export function useQuery<T extends AnyType, Name extends keyof Queries<T> & string>(
  session: Session<T> | undefined,
  name: Name,
  ...[input, { pollMs } = {}]: Arguments<Queries<T>[Name], QueryOptions>
): QueryResult<Reply<Queries<T>[Name]>> {
  const query = useMemo(
    () => new FollowedQuery(session as Session | undefined, name, input, pollMs),
    [session, name, JSON.stringify(input), pollMs],
  )
  return useSyncExternalStore(query.subscribe, query.read, query.read)
}

const nobody: readonly never[] = Object.freeze([])

/** Returns the presence of the session's other tabs. Show this tab's with `useMembership` and `session.setPresence`. `session` is as for `useQuery`. */
export function usePresence<T extends AnyType>(session: Session<T> | undefined): readonly Presence<PresenceOf<T>>[] {
  const presence = useMemo(() => {
    let others: readonly Presence<PresenceOf<T>>[] = nobody
    const subscribe = (notify: () => void) => {
      const stop = session?.onPresence(list => {
        others = list
        notify()
      })
      return () => {
        stop?.()
        others = nobody
      }
    }
    return { subscribe, read: () => others }
  }, [session])
  return useSyncExternalStore(presence.subscribe, presence.read, presence.read)
}

const noMember: Membership = Object.freeze({ isMember: false, error: undefined })

/**
 * Makes the page a member of the session while the component is mounted. Several components may do so with one handle. A viewer
 * gets the error `permission_denied`, and a user whom `onJoin` refuses gets that hook's error. Both can use the other hooks. `session` is as for `useQuery`.
 */
export function useMembership<T extends AnyType>(session: Session<T> | undefined): Membership {
  const membership = useMemo(() => {
    let last = noMember
    const subscribe = (notify: () => void) => {
      const unmounted = new AbortController()
      const unwatch = session?.watch(notify)
      session?.join({ signal: unmounted.signal, wait: false }).catch(() => {}) // `membership` has the error of a logout
      return () => {
        unwatch?.()
        unmounted.abort()
      }
    }
    const read = () => {
      const next = session?.membership ?? noMember
      if (next.isMember !== last.isMember || next.error !== last.error) last = next
      return last
    }
    return { subscribe, read }
  }, [session])
  return useSyncExternalStore(membership.subscribe, membership.read, () => noMember)
}

/** The pause before a query that has failed runs again. It doubles with each failure. */
const retryMsMin = 1000,
  retryMsMax = 15_000

/** The store of one `useQuery`. */
class FollowedQuery {
  #run: QueryRun | undefined
  #result: QueryResult<any> = { data: undefined, error: undefined, refresh: () => this.#run?.revive() }

  constructor(
    readonly session: Session | undefined,
    readonly name: string,
    readonly input: unknown,
    readonly pollMs: number | undefined,
  ) {}

  read = () => this.#result

  subscribe = (notify: () => void) => {
    const run = (this.#run =
      this.session && new QueryRun(this.session, this, (value, error) => this.#update(value, error) && notify()))
    return () => run?.stop()
  }

  /** Reports whether the result has changed. `value` is undefined if there is no new reply. */
  #update(value: unknown, error: any): boolean {
    const last = this.#result,
      isSame = value === undefined || fingerprint(value) === fingerprint(last.data)
    const data = error?.code === 'logged_out' ? undefined : isSame ? last.data : value
    if (data === last.data && error === last.error) return false
    this.#result = { ...last, data, error }
    return true
  }
}

/** Keeps a query current while its component is mounted. It runs at most one query at a time, so a burst of pushes costs two runs. */
class QueryRun {
  readonly #stopped = new AbortController()
  readonly #unwatch: () => void
  #isStale = false
  #isFollowing = false
  #followedAt = -Infinity
  /** Why the pushes have ended. */
  #lost: { error?: any } | undefined
  #wake = () => {}

  constructor(
    private readonly session: Session,
    private readonly query: { name: string; input: unknown; pollMs: number | undefined },
    private readonly show: (value: unknown, error: unknown) => void,
  ) {
    let seen = session.state
    this.#unwatch = session.watch(() => {
      const { state } = session
      if (state === seen) return
      seen = state
      if (state.is === 'ended' && (state.error as any)?.code === 'logged_out') show(undefined, state.error)
      if (state.is === 'live' && this.#lost && !this.#lost.error?.retryable) this.revive() // the user was admitted again
    })
    void this.#run()
  }

  stop(): void {
    this.#stopped.abort()
    this.#unwatch()
    this.#wake()
  }

  /** Runs the query again, also after a revocation. */
  revive(): void {
    if (this.#isRevoked) this.#lost = {}
    this.#refresh()
  }

  /** The next query would ask for a new token, and so might undo the revocation. */
  get #isRevoked(): boolean {
    return this.#lost?.error?.code === 'revoked'
  }

  #refresh(): void {
    this.#isStale = true
    this.#wake()
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopped,
      { name, input, pollMs = Infinity } = this.query
    for (let failures = 0; !signal.aborted;) {
      this.#isStale = false
      if (this.#isRevoked) {
        await this.#pause(Infinity)
        continue
      }
      const { value, lastPush, error }: { value?: unknown; lastPush?: string; error?: any } = await this.session
        .snapshot(name, input, { signal })
        .catch(error => ({ error }))
      if (signal.aborted) return
      const lost = this.#lost,
        isAppError = error?.code === 'application_error'
      this.show(value, error ?? (lost?.error?.retryable || this.#isRevoked ? lost?.error : undefined))
      if (error?.code === 'revoked') this.#lost = { error }
      else if (!this.#isFollowing && !this.#isRevoked && (!lost || !error || this.session.state.is === 'live'))
        void this.#follow(lastPush, isAppError)
      // After an AppError only a push is a reason to run the query again. After a refusal, the pushes end too.
      const isTransient = error?.retryable || (error && this.#isFollowing && !isAppError)
      failures = isTransient ? failures + 1 : 0
      await this.#pause(
        Math.min(pollMs, isTransient ? Math.min(retryMsMin * 2 ** (failures - 1), retryMsMax) : Infinity),
      )
    }
  }

  /** A query that has failed gives no position. With `queriesAgain` it then runs again, because the session may change before the pushes begin. */
  async #follow(after: string | undefined, queriesAgain: boolean): Promise<void> {
    const { signal } = this.#stopped,
      lost = this.#lost
    this.#isFollowing = true
    if (performance.now() < this.#followedAt + retryMsMin) await new Promise(resolve => setTimeout(resolve, retryMsMin))
    this.#followedAt = performance.now()
    this.#lost = undefined
    if (queriesAgain || lost?.error?.retryable) this.#refresh()
    try {
      for await (const _ of this.session.pushes({ after, signal })) this.#refresh()
      this.#lost = {}
    } catch (error) {
      this.#lost = { error }
      if (this.#isRevoked && !signal.aborted) this.show(undefined, error)
    }
    this.#isFollowing = false
    this.#refresh()
  }

  /** Waits for a reason to run the query again, or for at most `ms`. */
  async #pause(ms: number): Promise<void> {
    if (this.#isStale) return
    let timer: ReturnType<typeof setTimeout> | undefined
    await new Promise<void>(resolve => {
      this.#wake = resolve
      if (ms < Infinity) timer = setTimeout(resolve, ms)
    })
    clearTimeout(timer)
  }
}
