// The client for pages and back ends. The build bundles it into one file without imports, which a page can load as it is.
import { Connection } from './client/connection.js'
import { HTTPTransport } from './client/http.js'
import { type Credentials, Login } from './client/login.js'
import { type OpenOptions, type RequestOptions, type Revoked, type RevokeOptions, Session, type Shared } from './client/session.js'
import { Starts } from './client/starts.js'
import type { AnyType } from './client/types.js'
import { readTicket } from './client/values.js'

export type { State } from './client/attachment.js'
export { BatonError } from './client/errors.js'
export type { Credentials } from './client/login.js'
export type { Membership } from './client/page.js'
export { type OpenOptions, type RequestOptions, type Revoked, type RevokeOptions, Session, type WriteOptions } from './client/session.js'
export type { Presence, Sender } from './client/signals.js'
export type { Arguments, Calls, EventOf, PresenceOf, Queries, Reply, Signals, TaskOutput } from './client/types.js'
export { narrow, type PushEvent } from './client/values.js'

export interface ConnectOptions {
  /**
   * The URLs of some nodes or of a proxy, as a list or separated by commas. The default is BATON_NODES, the origin of
   * /baton.js if the client came from there, or the page's origin.
   */
  nodes?: string | readonly string[]
  /** A back end's API token. The default is BATON_TOKEN, unless there are `credentials`. Never give it to a page. */
  token?: string
  /**
   * A page's credentials, such as a JWT or an open token; under `baton dev` a user's name. A function gets the session's id, or '' for `list`.
   * A handle calls it once when it begins to connect, again if a node refuses the token, and again after a pause if the function fails.
   */
  credentials?: Credentials
  /** The time limit of a request, with all retries. The default is 15 seconds. */
  timeoutMs?: number
  /** After this time without a response, a request over HTTP is also sent to the next node. It then doubles. The default is one second. */
  attemptTimeoutMs?: number
}

/** Returns a client. It connects when it is used, and has nothing to close. It throws a TypeError without nodes. */
export function connect(options: ConnectOptions = {}): Client { return new Client(options) }

/** Handles with an API token use HTTP. All other handles of a client share one WebSocket. */
export class Client {
  #shared: Shared
  readonly #token: string | undefined

  constructor({ nodes, token, credentials, timeoutMs = 15_000, attemptTimeoutMs = 1000 }: ConnectOptions) {
    const env = (globalThis as { process?: { env?: Record<string, string | undefined> } }).process?.env
    const given = nodes ?? env?.BATON_NODES ?? /^(https?:\/\/[^/]+)\/baton\.js/.exec(import.meta.url)?.[1] ?? globalThis.location?.origin ?? ''
    const urls = (typeof given === 'string' ? given.split(',') : given).map(url => url.trim().replace(/\/+$/, '')).filter(Boolean)
    if (urls.length === 0 || !urls.every(url => /^https?:\/\/./.test(url))) {
      throw new TypeError('set nodes or BATON_NODES to URLs such as http://127.0.0.1:7400')
    }
    const http = new HTTPTransport(urls, attemptTimeoutMs)
    this.#shared = { http, connection: new Connection(urls, url => http.prefer(url)), timeoutMs, starts: new Starts(), login: new Login(credentials) }
    this.#token = (token ?? (credentials ? '' : env?.BATON_TOKEN)) || undefined
  }

  get [Symbol.toStringTag](): string { return 'Client' }

  /**
   * Ends all handles for good, at once: their requests and `pushes` fail with `logged_out`, and their listeners get nothing more.
   * So do the handles that you get before the next `logIn`. It resolves when the page has left its sessions, and never fails.
   */
  logOut(): Promise<void> { return this.#shared.login.end() }

  /** Changes the user. It logs the former user out, and gives these credentials to the handles that you get from now on. */
  logIn(credentials?: Credentials): void {
    void this.logOut()
    this.#shared = { ...this.#shared, login: new Login(credentials) }
  }

  /**
   * Returns a handle of a session, without a request. `T` is `typeof` a result of `defineSession`.
   *
   * With `credentials` the handle is a login: the `authorize` of the session's type decides what it may do. Its first use
   * opens a missing session if the type's `authorizeOpen` allows that, unless `open` is false. Once it has reached a
   * session, it never opens the id again, and never reaches a later session of that id.
   */
  session<T extends AnyType = AnyType>(id: string, { open = true } = {}): Session<T> { return new Session(this.#shared, id, { token: this.#token, open }) }

  /**
   * Yields the sessions that were opened with the user's identity or, for a back end, those that its token covers, in the
   * order of their ids. `type` is a session type, or a prefix of ids that has a colon. Only back ends may name an `identity`.
   */
  async *list(type = '', options: RequestOptions & { identity?: string; after?: string } = {}): AsyncGenerator<{ id: string }, void> {
    let { identity = '', after = '' } = options
    const shared = this.#shared
    do {
      const query = new URLSearchParams({ prefix: type.replace(/^[^:]+$/, '$&:'), identity, after })
      const page = await Session.request(shared, this.#token, `/v1/sessions?${query}`, options)
      for (const session of page.sessions) {
        shared.login.check()
        yield session
      }
      after = page.next
    } while (after)
  }

  /**
   * Disconnects a user from all sessions, and refuses the user's credentials that were issued until now. It needs an API
   * token without a prefix, and with the permission `close`.
   */
  revoke(identity: string, options: RevokeOptions = {}): Promise<Revoked> {
    return Session.request(this.#shared, this.#token, '/v1/revocations', options, { identity, for_s: options.forSeconds })
  }

  /** Returns a handle that uses a ticket from `open` instead of the API token. It throws a TypeError for an invalid ticket. */
  resume<T extends AnyType = AnyType>(ticket: string): Session<T> { return new Session(this.#shared, readTicket(ticket).id, { ticket }) }

  /** Opens a session with a generated id, as `session.open` does, and returns its handle. */
  open<T extends AnyType = AnyType>(options: OpenOptions = {}): Promise<Session<T>> { return Session.openUnnamed(this.#shared, this.#token, options) }
}
