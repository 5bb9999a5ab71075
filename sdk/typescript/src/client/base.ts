import { Connection } from './connection.js'
import { HTTPTransport } from './http.js'
import { type Credentials, Login } from './login.js'
import { type CreateOptions, type RequestOptions, Session, type Shared, type TicketOptions } from './session.js'
import { Starts } from './starts.js'
import type { AnyType } from './types.js'
import { refuseEmpty } from './values.js'

export interface ClientOptions {
  /** The time limit of a request, with all retries. The default is 15 seconds. */
  timeoutMs?: number
  /** After this time without a response, a request over HTTP is also sent to the next node. It then doubles. The default is one second. */
  attemptTimeoutMs?: number
}

/** Selects the sessions whose handlers have set a tag with `tx.setListing`. */
export interface TagOptions {
  /** The user ada may list only `user:ada`. A back end may list any tag. */
  tag: string
  /** With a user's tag: only the sessions that this user has opened, or only those that others have. */
  openedBy?: 'user' | 'others'
}

/** A session in the list of a tag, with what its handler has given to `tx.setListing`. */
export interface ListedSession<Summary = any> {
  id: string
  order: number
  summary: Summary
}

/** What the client of a user and that of a back end have in common. */
export abstract class BaseClient {
  protected shared: Shared
  readonly #token: string | undefined

  /** `who` has a user's credentials, or a back end's API token. */
  constructor(
    nodes: string | readonly string[],
    who: { credentials: Credentials | undefined; token?: never } | { token: string; credentials?: never },
    { timeoutMs = 15_000, attemptTimeoutMs = 1000 }: ClientOptions,
  ) {
    const urls = (typeof nodes === 'string' ? nodes.split(',') : nodes)
      .map(url => url.trim().replace(/\/+$/, ''))
      .filter(Boolean)
    if (urls.length === 0 || !urls.every(url => /^https?:\/\/./.test(url)))
      throw new TypeError('set nodes to URLs such as http://127.0.0.1:7400')
    const http = new HTTPTransport(urls, attemptTimeoutMs)
    this.shared = {
      http,
      connection: new Connection(urls, url => http.prefer(url)),
      timeoutMs,
      starts: new Starts(),
      login: new Login(who.credentials),
      Handle: Session,
    }
    this.#token = who.token
  }

  get [Symbol.toStringTag](): string {
    return 'Client'
  }

  /**
   * Returns a handle of a session, without a request. `T` is `typeof` a result of `defineSession`.
   *
   * With `credentials` the handle is a login: the `authorize` of the session's type decides what it may do. With `open`, its first
   * use opens a missing session if the type's `authorizeOpen` allows that; a back end's calls do so in any case. Once a login has
   * reached a session, it never opens the id again, and never reaches a later session of that id. No handle opens an id from `create`.
   */
  session<T extends AnyType = AnyType>(id: string, { open = false } = {}): Session<T> {
    return new this.shared.Handle(this.shared, id, { token: this.#token, open })
  }

  /**
   * Yields the sessions of one type that have a tag, the highest order first. It requests 100 at a time, and wakes no session.
   * `after` continues behind a session of an earlier list. A session whose order changes meanwhile may be missed or repeated.
   */
  list<Summary = any>(
    type: string,
    options: RequestOptions & TagOptions & { after?: Pick<ListedSession, 'id' | 'order'> },
  ): AsyncGenerator<ListedSession<Summary>, void>
  /**
   * Yields the sessions that were opened with the user's identity or, for a back end, those that its token covers, in the
   * order of their ids. `type` is a session type, or a prefix of ids that has a colon. Only back ends may name an `identity`.
   * It throws a TypeError if that option is present and empty.
   */
  list(
    type?: string,
    options?: RequestOptions & { identity?: string; after?: string },
  ): AsyncGenerator<{ id: string }, void>
  async *list(
    type = '',
    options: RequestOptions &
      Partial<TagOptions> & { identity?: string; after?: string | Pick<ListedSession, 'id' | 'order'> } = {},
  ): AsyncGenerator<{ id: string }, void> {
    refuseEmpty(options, 'identity', 'tag')
    const { identity, tag, openedBy, after: last = '' } = options
    const { shared } = this
    let after = typeof last === 'string' ? last : `${last.order}:${last.id}`
    do {
      const query = new URLSearchParams({
        prefix: type.replace(/^[^:]+$/, '$&:'),
        after,
        ...(identity && { identity }),
        ...(tag && { tag }),
        ...(openedBy && { opened_by: openedBy }),
      })
      const page = await Session.request(shared, this.#token, `/v1/sessions?${query}`, options)
      for (const session of page.sessions) {
        shared.login.check()
        yield session
      }
      after = page.next
    } while (after)
  }

  /**
   * Creates a session of a type, and returns its handle. The id is generated, such as `doc:~3f9a…`, and nobody can open it again after
   * the session has ended. A user gets a login, and needs the type's `authorizeOpen`. A back end also gets the session's `ticket`.
   */
  create<T extends AnyType = AnyType>(type: string, options?: CreateOptions): Promise<Session<T>>
  /**
   * Creates a session with a `ticket`, which a user's handle uses instead of a login. A user needs an open token: a JSON Web
   * Token is refused. It fails with `session_exists` if the id is in use.
   */
  create<T extends AnyType = AnyType>(options?: TicketOptions): Promise<Session<T>>
  create(type: string | TicketOptions = {}, options: CreateOptions = {}): Promise<Session> {
    return typeof type === 'string'
      ? Session.createOfType(this.shared, this.#token, type, options)
      : Session.createWithTicket(this.shared, this.#token, type)
  }
}
