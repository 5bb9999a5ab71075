import type { Access } from './attachment.js'
import { toHex } from './bytes.js'
import { BatonError, hasCode } from './errors.js'
import type { Answer } from './http.js'
import type { Shared } from './session.js'
import { after, type Limit, now, roundDelayMs, within } from './time.js'
import { type Tokens, TokenUse } from './tokens.js'
import type { PushEvent } from './values.js'

/**
 * Sends the requests of one session handle over HTTP. It renews the user's token when a node refuses it, holds requests
 * back until new subscriptions to pushes and signals have connected, and aborts them at a logout.
 */
export class HTTPUser {
  /**
   * `bearer` goes into the Authorization header: an API token or the session's ticket, or undefined if the user's
   * credentials give access. `access` is what the handle's WebSocket channels use to identify themselves; a back end
   * has none.
   */
  constructor(
    private readonly shared: Shared,
    private readonly tokens: Tokens,
    private readonly id: string,
    private readonly bearer: string | undefined,
    private readonly access: Access | undefined,
  ) {}

  async send(
    path: string,
    request: { method: string; headers: Record<string, string>; body: Uint8Array | undefined },
    limit: Limit,
  ): Promise<Answer> {
    const { token, signal, end } = this.#begin(limit.signal),
      deadline = now() + limit.timeoutMs
    const left = () => ({ signal, timeoutMs: Math.max(Math.round(deadline - now()), 0) })
    let failure: BatonError | undefined
    const wait = <T>(promise: Promise<T>) =>
      within(
        left(),
        promise,
        () =>
          failure ??
          new BatonError('deadline_exceeded', `no token, or no start of a listener, within ${limit.timeoutMs} ms`, {
            retryable: true,
          }),
      )
    try {
      const started = this.shared.starts.of(this.id)
      if (started) await wait(started)
      for (let round = 0; ; round++) {
        try {
          const pending = this.#headers(token, request.headers)
          const headers = await (this.tokens.canRenew ? wait(pending) : pending)
          const answer = await this.shared.http.send(path, { ...request, headers }, left())
          this.#accept(token, answer.headers)
          return answer
        } catch (error) {
          if (hasCode(error, 'logged_out')) this.shared.login.endForOtherUser()
          const hasNoToken = hasCode(error, 'no_credentials', 'token_expired') && (error as BatonError).retryable
          if (hasNoToken) failure = error as BatonError
          // Do not retry `application_error` with a new token: the error may come from a handler instead of
          // `authorize`, and a handler must not run twice.
          else if (hasCode(error, 'application_error') || !token.renews(error)) throw error
        }
        await wait(new Promise<void>(resolve => after(roundDelayMs(round), resolve)))
      }
    } finally {
      end()
    }
  }

  /**
   * Yields the session's pushes after the position `after`, read as server-sent events, until the signal `given`
   * aborts. `started` is called once a node has accepted the subscription.
   */
  async *pushes(
    path: string,
    after: string | 0 | undefined,
    given: AbortSignal | undefined,
    started: () => void,
  ): AsyncGenerator<PushEvent, void> {
    const { token, signal, end } = this.#begin(given)
    const owner = {
      headers: () => this.#headers(token),
      renews: (error: unknown) => token.renews(error),
      started: (headers: Headers) => {
        this.#accept(token, headers)
        started()
      },
    }
    try {
      yield* this.shared.http.pushes(path, owner, after, signal)
      if (!given?.aborted) this.shared.login.check()
    } catch (error) {
      if (hasCode(error, 'logged_out')) this.shared.login.endForOtherUser()
      throw error
    } finally {
      end()
    }
  }

  /**
   * Records that a node has accepted the token. Throws if the token belongs to another user than the client's earlier
   * tokens did.
   */
  #accept(token: TokenUse, headers: Headers): void {
    this.shared.login.noteAdmission(headers.get('baton-identity-tag'))
    this.shared.login.check()
    token.accept()
  }

  /**
   * Prepares one request. Returns an object that supplies the user's token, a signal that aborts when `given` aborts or
   * the user logs out, and a function that releases both.
   */
  #begin(given: AbortSignal | undefined): { token: TokenUse; signal: AbortSignal; end(): void } {
    const { login } = this.shared,
      token = new TokenUse(this.tokens),
      stopped = new AbortController()
    const stop = () => stopped.abort(login.ended?.error ?? given!.reason),
      unwatch = login.watch(stop)
    given?.addEventListener('abort', stop)
    if (given?.aborted) stop()
    const end = () => {
      given?.removeEventListener('abort', stop)
      unwatch()
      token.end()
    }
    return { token, signal: stopped.signal, end }
  }

  async #headers(token: TokenUse, given?: Record<string, string>): Promise<Headers> {
    const { bearer, access } = this
    const headers = new Headers(given),
      credentials = await token.get(this.id, !bearer)
    if (bearer) headers.set('authorization', `Bearer ${bearer}`)
    if (credentials) headers.set('baton-credentials', credentials)
    const { identityTag } = this.shared.login
    if (identityTag) headers.set('baton-identity-tag', identityTag)
    if (access) headers.set('baton-tab', toHex(access.tab))
    if (access?.known) headers.set('baton-life', access.known)
    return headers
  }
}
