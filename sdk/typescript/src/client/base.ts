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
  /**
   * How long an HTTP request waits for a response before it is also sent to the next node. The time doubles with each
   * such attempt. The default is one second.
   */
  attemptTimeoutMs?: number
}

/** Selects the sessions whose handlers have set a tag with `tx.setListing`. */
export interface TagOptions {
  /**
   * The tag to list. A user may list only their own tag, such as `user:ada` for the user ada. A back end may list any
   * tag.
   */
  tag: string
  /**
   * If `tag` is a user's tag, lists only the sessions that this user has opened, or only those that others have opened.
   */
  openedBy?: 'user' | 'others'
}

/**
 * One result of listing sessions by tag. `order` and `summary` are the values that a handler passed to `tx.setListing`.
 */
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
   * Returns a handle of a session, without sending a request. `T` is `typeof` a result of `defineSession`.
   *
   * If the client has `credentials`, the `authorize` hook of the session's type decides what the user may do. With
   * `open`, the handle's first use opens a missing session if the type's `authorizeOpen` allows that. For a back end,
   * `open` applies to calls, and needs no `authorizeOpen`.
   *
   * Once a user's handle has reached a session, the handle never opens that id again, and never reaches a later session
   * with the same id. No handle can open an id that `create` has generated.
   */
  session<T extends AnyType = AnyType>(id: string, { open = false } = {}): Session<T> {
    return new this.shared.Handle(this.shared, id, { token: this.#token, open })
  }

  /**
   * Yields the sessions of one type that have a tag, the highest order first. It requests 100 at a time, and activates
   * no session. To continue an earlier list, pass its last session as `after`. A session whose order changes meanwhile
   * may be missed or repeated.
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
   * Creates a session of a type, and returns its handle. The id is generated, such as `doc:~3f9a…`, and nobody can open
   * it again after the session has ended. For a user, the type's `authorizeOpen` must allow the session, and the handle
   * uses the user's credentials. A back end also gets the session's `ticket`.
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
