import type { ChatSession } from '../../ai.js'
import type { BatonError, Client, Session } from '../../client.js'

/**
 * Holds a page's handle for the chat's session. Reads never create the session, so merely viewing a new chat stores
 * nothing.
 */
export class Link {
  session: Session<ChatSession>
  /**
   * True once the chat's session has answered a request. While it is false, `reach` uses a new session handle for each
   * request. It is reset when the session ends or the user logs out.
   */
  exists = false

  constructor(
    private readonly client: Pick<Client, 'session'>,
    private readonly id: string,
  ) {
    this.session = client.session(id)
  }

  /**
   * Runs `request` on the chat's session, and resolves to its result. If the session does not exist, it is created if
   * `open` is true. Otherwise the method resolves to undefined.
   */
  async reach<T>(request: (session: Session<ChatSession>) => Promise<T>, open: boolean): Promise<T | undefined> {
    if (this.exists) return request(this.session)
    try {
      return await this.#reachWithNewHandle(request, open)
    } catch (error) {
      const hasEnded = hasCode(error, 'session_closed', 'session_expired')
      if (!open && (hasEnded || hasCode(error, 'unknown_session'))) return undefined
      if (!hasEnded) throw error
      // The previous session with this id ended just as the request arrived. Try again, which creates a new session.
      return this.#reachWithNewHandle(request, open)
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

/**
 * Reports whether a request failed because the network, the cluster or the app was unavailable. The request may still
 * have taken effect.
 */
export function isAway(error: unknown): boolean {
  return (
    hasCode(error, 'client_gone') ||
    ((error as BatonError)?.retryable && !hasCode(error, 'quota_exceeded', 'budget_exceeded'))
  )
}

/** Resolves after `ms` milliseconds, or as soon as the signal aborts. */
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
