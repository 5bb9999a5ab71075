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
      .map(url =>
        url
          .trim()
          .replace(/\/+$/, '')
          .replace(/^https?:/i, scheme => scheme.toLowerCase()),
      )
      .filter(Boolean)
    if (urls.length === 0 || !urls.every(url => /^https?:\/\/\S+$/.test(url)))
      throw new TypeError('set nodes to URLs such as http://127.0.0.1:7400, with commas between them')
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
   * Returns a handle for the session `id`, without sending a request. `T` is `typeof` a result of `defineSession`.
   *
   * If the client has `credentials`, the `authorize` hook of the session's type decides what the user may do. With
   * `open`, the handle's first use creates a missing session if the type's `authorizeOpen` allows that. For a back end,
   * `open` applies to calls, and needs no `authorizeOpen`.
   *
   * Once a user's handle has reached a session, the handle never creates that session again, and never reaches a later
   * session with the same id. `open` has no effect for an id that `create` has generated.
   */
  session<T extends AnyType = AnyType>(id: string, { open = false } = {}): Session<T> {
    return new this.shared.Handle(this.shared, id, { token: this.#token, open })
  }

  /**
   * Yields the sessions of one type whose handlers have set `options.tag` with `tx.setListing`, sorted by the `order`
   * that they set, highest first. It fetches 100 at a time, and does not load the sessions or run their handlers. To
   * continue an earlier list, pass its last result as `after`. A session whose `order` changes meanwhile may be missed
   * or repeated.
   */
  list<Summary = any>(
    type: string,
    options: RequestOptions & TagOptions & { after?: Pick<ListedSession, 'id' | 'order'> },
  ): AsyncGenerator<ListedSession<Summary>, void>
  /**
   * Yields sessions in the order of their ids. A user gets the sessions that were created by or for that user. A back
   * end gets all that its API token may access, or with `identity` only those of that user. `type` restricts the list
   * to a session type or, if it contains a colon, to a prefix of ids. Throws a TypeError if `identity` is present but
   * undefined or ''.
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
   * uses the user's credentials. A back end also gets the session's `ticket`, a secret string that gives its holder
   * access.
   */
  create<T extends AnyType = AnyType>(type: string, options?: CreateOptions): Promise<Session<T>>
  /**
   * Creates a session, and returns a handle whose `ticket` is a secret string that gives access to the session without
   * the `authorize` hook. A user's credentials must be a token from a back end's `openToken`; a JSON Web Token is
   * refused. Fails with `session_exists` if `options.id` is in use.
   */
  create<T extends AnyType = AnyType>(options?: TicketOptions): Promise<Session<T>>
  create(type: string | TicketOptions = {}, options: CreateOptions = {}): Promise<Session> {
    return typeof type === 'string'
      ? Session.createOfType(this.shared, this.#token, type, options)
      : Session.createWithTicket(this.shared, this.#token, type)
  }
}
