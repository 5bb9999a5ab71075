import type { ChatSession } from '../../ai.js'
import type { BatonError, Client, Session } from '../../client.js'

/** A page's way to its chat. Reading never opens the session, so a chat that is only viewed does not exist. */
export class Link {
  session: Session<ChatSession>
  /** The session has responded. The handle then stays until the page has forgotten that session's messages. */
  exists = false

  constructor(
    private readonly client: Pick<Client, 'session'>,
    private readonly id: string,
  ) {
    this.session = client.session(id)
  }

  /** Resolves to the result of a first request, or to undefined if the session does not exist. With `open`, that request opens it. */
  async reach<T>(request: (session: Session<ChatSession>) => Promise<T>, open: boolean): Promise<T | undefined> {
    if (this.exists) return request(this.session)
    try {
      return await this.#reachWithNewHandle(request, open)
    } catch (error) {
      const hasEnded = hasCode(error, 'session_closed', 'session_expired')
      if (!open && (hasEnded || hasCode(error, 'unknown_session'))) return undefined
      if (!hasEnded) throw error
      return this.#reachWithNewHandle(request, open) // the handle has met the former session of this id as it ended
    }
  }

  async #reachWithNewHandle<T>(request: (session: Session<ChatSession>) => Promise<T>, open: boolean): Promise<T> {
    const session = this.client.session<ChatSession>(this.id, { open })
    const result = await request(session)
    this.session = session
    this.exists = true
    return result
  }
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  const { code, appCode } = (error ?? {}) as BatonError
  return codes.includes(appCode ?? code)
}

/** Reports whether a request has failed because the network, the cluster or the app was away. It may have taken effect. */
export function isAway(error: unknown): boolean {
  return (
    hasCode(error, 'client_gone') ||
    ((error as BatonError)?.retryable && !hasCode(error, 'quota_exceeded', 'budget_exceeded'))
  )
}

/** Resolves after some milliseconds, or as soon as the signal aborts. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    const end = () => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimeout(end, signal?.aborted ? 0 : ms)
    signal?.addEventListener('abort', end)
  })
}

/** Runs jobs one after the other. */
export class Serial {
  #last: Promise<unknown> = Promise.resolve()

  run<T>(job: () => T | Promise<T>): Promise<T> {
    const result = this.#last.then(job)
    this.#last = result.catch(() => {})
    return result
  }
}
