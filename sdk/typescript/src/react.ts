// React hooks for the session handles of baton-sdk/client. This file does not import the client itself, so the hooks
// also work with the copy of the client that nodes serve at /baton.js.
import { useMemo, useSyncExternalStore } from 'react'
import { endCodes, denialCodes } from './client/errors.js'
import { fingerprint } from './client/integers.js'
import type { Membership } from './client/page.js'
import type { Session } from './client/session.js'
import type { Presence } from './client/signals.js'
import type { AnyType, Arguments, PresenceOf, Queries, Reply } from './client/types.js'

export interface QueryResult<Data> {
  /**
   * The latest reply, or undefined before the first. The reply is kept during any error other than `logged_out`. It
   * remains the same object as long as new replies are equal to it.
   */
  data: Data | undefined
  /** The error of the query's latest run, or the error that has stopped the updates. It is usually a BatonError. */
  error: Error | undefined
  /** Runs the query again even if the session has not changed, and restarts the updates if they have stopped. */
  refresh(): void
}

/**
 * Returns the reply of a query, and renders again whenever that reply changes; see `Session.follow`. `input` is JSON, and is
 * compared by value. `session` is compared by identity, so create it outside the component or with useMemo. Without a session,
 * nothing runs, so pass undefined while you have none.
 *
 * `data` is undefined again when the session, the name or the input changes. When the session or the access ends, the hook
 * stops until the handle is admitted again.
 */
export function useQuery<T extends AnyType, Name extends keyof Queries<T> & string>(
  session: Session<T> | undefined,
  name: Name,
  ...[input]: Arguments<Queries<T>[Name], never>
): QueryResult<Reply<Queries<T>[Name]>> {
  const query = useMemo(
    () => new FollowedQuery(session as Session | undefined, name, input),
    [session, name, JSON.stringify(input)],
  )
  return useSyncExternalStore(query.subscribe, query.read, query.read)
}

const nobody: readonly never[] = Object.freeze([])

/**
 * Returns the values that the session's other browser tabs have published with `setPresence`, and renders again when
 * they change. To publish this tab's presence, use `useMembership` and `session.setPresence`. `session` is compared by
 * identity, so create it outside the component or with useMemo.
 */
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
 * Makes this client a member of the session while the component is mounted. Several components may do so with one
 * handle. A user who may only listen gets the error `permission_denied`, and a user whom `onJoin` refuses gets that
 * hook's error. Such users can still use `useQuery` and `usePresence`. `session` is compared by identity, so create it
 * outside the component or with useMemo.
 */
export function useMembership<T extends AnyType>(session: Session<T> | undefined): Membership {
  const membership = useMemo(() => {
    let last = noMember
    const subscribe = (notify: () => void) => {
      const unmounted = new AbortController()
      const unwatch = session?.watch(notify)
      session?.join({ signal: unmounted.signal, wait: false }).catch(() => {}) // `session.membership` reports the error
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

/** Holds the result of one `useQuery`, as a store for React's `useSyncExternalStore`. */
class FollowedQuery {
  #result: QueryResult<any> = { data: undefined, error: undefined, refresh: () => void this.#follow() }
  /** Tells React that the result has changed. Set only while the component is mounted. */
  #notify: (() => void) | undefined
  #loop = new AbortController()
  /**
   * True if the query's updates have stopped because the user has no access. They restart when the session handle
   * connects again.
   */
  #isRefused = false

  constructor(
    private readonly session: Session | undefined,
    private readonly name: string,
    private readonly input: unknown,
  ) {}

  read = () => this.#result

  subscribe = (notify: () => void) => {
    const { session } = this
    let seen = session?.state
    const unwatch = session?.watch(() => {
      const { state } = session
      if (state === seen) return
      seen = state
      if (state.is === 'ended' && (state.error as any)?.code === 'logged_out') this.#show(undefined, state.error)
      if (state.is === 'live' && this.#isRefused) void this.#follow()
    })
    this.#notify = notify
    void this.#follow()
    return () => {
      this.#notify = undefined
      this.#loop.abort()
      unwatch?.()
    }
  }

  /** Subscribes to the query's replies with `session.follow`, after cancelling any previous subscription. */
  async #follow(): Promise<void> {
    if (!this.session || !this.#notify) return
    this.#loop.abort()
    this.#loop = new AbortController()
    this.#isRefused = false
    const { signal } = this.#loop
    const onError = (error: unknown) => this.#show(this.#result.data, error)
    try {
      for await (const reply of this.session.follow(this.name, this.input, { signal, onError })) this.#show(reply)
    } catch (error: any) {
      if (signal.aborted) return
      this.#isRefused = denialCodes.includes(error?.code) || endCodes.includes(error?.code)
      this.#show(error?.code === 'logged_out' ? undefined : this.#result.data, error)
    }
  }

  #show(reply: unknown, error?: any): void {
    const last = this.#result
    const data = reply === last.data || fingerprint(reply) === fingerprint(last.data) ? last.data : reply
    if (data === last.data && error === last.error) return
    this.#result = { ...last, data, error }
    this.#notify?.()
  }
}
