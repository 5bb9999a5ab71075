// React hooks for the handles of baton-sdk/client. It imports only the client's types, so handles from /baton.js work too.
import { useMemo, useSyncExternalStore } from 'react'
import type { Session } from './client/session.js'
import type { Presence } from './client/signals.js'
import type { AnyType, Arguments, PresenceOf, Queries, Reply } from './client/types.js'

export interface QueryOptions {
  /** Also runs the query when it has not run for so long, to see changes that push nothing. */
  pollMs?: number
}

export interface QueryResult<Data> {
  /** The latest reply, or undefined before the first. It stays during an error, and keeps its identity while replies are equal. */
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
  session: Session<T> | undefined, name: Name, ...[input, { pollMs } = {}]: Arguments<Queries<T>[Name], QueryOptions>
): QueryResult<Reply<Queries<T>[Name]>> {
  const query = useMemo(() => new FollowedQuery(session as Session | undefined, name, input, pollMs), [session, name, JSON.stringify(input), pollMs])
  return useSyncExternalStore(query.subscribe, query.read, query.read)
}

const nobody: readonly never[] = Object.freeze([])

/** Returns the presence of the session's other tabs. Show this tab's with `session.setPresence`. `session` is as for `useQuery`. */
export function usePresence<T extends AnyType>(session: Session<T> | undefined): readonly Presence<PresenceOf<T>>[] {
  const presence = useMemo(() => {
    let others: readonly Presence<PresenceOf<T>>[] = nobody
    const subscribe = (notify: () => void) => session?.onPresence(list => {
      others = list
      notify()
    }) ?? (() => {})
    return { subscribe, read: () => others }
  }, [session])
  return useSyncExternalStore(presence.subscribe, presence.read, presence.read)
}

/** The pause before a query runs again after a retryable error. The client has already retried it until its time limit. */
const retryMs = 1000

/** The store of one `useQuery`. It runs at most one query at a time, so a burst of pushes costs two runs. */
class FollowedQuery {
  #isStale = false
  #wake = () => {}
  #result: QueryResult<any> = { data: undefined, error: undefined, refresh: () => this.#refresh() }

  constructor(readonly session: Session | undefined, readonly name: string, readonly input: unknown, readonly pollMs: number | undefined) {}

  read = () => this.#result

  subscribe = (notify: () => void) => {
    const stop = new AbortController()
    if (this.session) void this.#run(this.session, stop.signal, notify)
    return () => {
      stop.abort()
      this.#wake()
    }
  }

  #refresh(): void {
    this.#isStale = true
    this.#wake()
  }

  async #run(session: Session, signal: AbortSignal, notify: () => void): Promise<void> {
    let isFollowing = false, lost: Error | undefined
    const follow = async (after: string | undefined) => {
      isFollowing = true
      try {
        for await (const _ of session.pushes({ after, signal })) this.#refresh()
      } catch (error) {
        lost = error as Error
      }
      isFollowing = false
      if (!signal.aborted) this.#refresh()
    }
    while (!signal.aborted) {
      this.#isStale = false
      const hasLostPushes = lost !== undefined
      const { value, lastPush, error }: { value?: unknown; lastPush?: string; error?: any } = await session.snapshot(this.name, this.input, { signal }).catch(error => ({ error }))
      if (signal.aborted) return
      this.#update(error ? this.#result.data : value, error ?? lost, notify)
      // A query that the app refuses may succeed after the next push. Pushes that have failed start again after a pause.
      if (hasLostPushes) lost = undefined
      else if (!isFollowing && !lost && (!error || error.code === 'application_error')) void follow(lastPush)
      await this.#pause(error?.retryable || hasLostPushes && !error ? retryMs : this.pollMs)
    }
  }

  #update(value: unknown, error: Error | undefined, notify: () => void): void {
    const last = this.#result, data = JSON.stringify(value) === JSON.stringify(last.data) ? last.data : value
    if (data === last.data && error === last.error) return
    this.#result = { ...last, data, error }
    notify()
  }

  /** Waits for a reason to run the query again, or for at most `ms`. */
  async #pause(ms: number | undefined): Promise<void> {
    if (this.#isStale) return
    let timer: ReturnType<typeof setTimeout> | undefined
    await new Promise<void>(resolve => {
      this.#wake = resolve
      if (ms !== undefined) timer = setTimeout(resolve, ms)
    })
    clearTimeout(timer)
  }
}
