// The client for users. The build bundles it into one file without imports, which a page can load as it is.
import { BaseClient, type ClientOptions } from './client/base.js'
import { type Credentials, Login } from './client/login.js'
import { Session } from './client/session.js'
import type { AnyType } from './client/types.js'
import { readTicket } from './client/values.js'

export { BaseClient, type ClientOptions, type ListedSession, type TagOptions } from './client/base.js'
export type { State } from './client/attachment.js'
export { BatonError } from './client/errors.js'
export { Keys } from './client/keys.js'
export type { Credentials } from './client/login.js'
export type { Membership } from './client/page.js'
export {
  type CreateOptions,
  type FollowOptions,
  type JoinOptions,
  type RequestOptions,
  Session,
  type TicketOptions,
  type WriteOptions,
} from './client/session.js'
export type { Presence, Sender } from './client/signals.js'
export type { SessionWebSocket, Stream } from './client/stream.js'
export type {
  AnyType,
  Arguments,
  Calls,
  EventOf,
  PresenceOf,
  Queries,
  Reply,
  Signals,
  Streams,
  TaskOutput,
} from './client/types.js'
export { narrow, type PushEvent } from './client/values.js'

export interface ConnectOptions extends ClientOptions {
  /**
   * The URLs of some nodes or of a proxy, as a list or separated by commas. The default is the origin of /baton.js if the
   * client came from there, or else the page's origin.
   */
  nodes?: string | readonly string[]
  /**
   * The user's token, or a function that returns it. The token is a JSON Web Token, a result of a back end's
   * `openToken`, or under `baton dev` just a user name. Undefined, null and '' mean an anonymous user.
   *
   * The function gets the session's id, or '' for `list` and for `create` with a type. A session handle calls the
   * function once when it begins to connect, and again in these cases:
   *
   * - If the function throws, returns no token, or takes over five seconds, the handle is `away`, and tries again after
   *   a pause. Requests time out with `no_credentials`.
   * - If the token has expired, the handle calls the function until it gets a valid one.
   * - If a node refuses the token otherwise, the handle calls the function once more, and then ends.
   *
   * If a later token belongs to another user than the first token did, all handles end with `logged_out`.
   */
  credentials?: Credentials
}

/**
 * Returns the client of one user. It reads no environment variable, connects when it is used, and has nothing to close.
 * It throws a TypeError if it has no valid URL of a node. A back end uses `backEnd` of baton-sdk/backend instead.
 */
export function connect(options: ConnectOptions = {}): Client {
  return new Client(options)
}

/** The client of one user. All session handles that it returns share one WebSocket. */
export class Client extends BaseClient {
  constructor(options: ConnectOptions) {
    if ('token' in options) throw new TypeError('connect takes no token: a back end uses backEnd of baton-sdk/backend')
    const nodes =
      options.nodes ?? /^(https?:\/\/[^/]+)\/baton\.js/.exec(import.meta.url)?.[1] ?? globalThis.location?.origin ?? ''
    super(nodes, { credentials: options.credentials }, options)
  }

  /**
   * Ends all of the client's session handles, immediately and permanently: their requests and `pushes` fail with
   * `logged_out`, and their listeners get nothing more. Handles that you get before the next `logIn` fail in the same
   * way. The promise resolves when the client has left its sessions, and never rejects.
   */
  logOut(): Promise<void> {
    return this.shared.login.end()
  }

  /**
   * Changes the user. It logs the former user out, and gives these credentials to the session handles that you get from
   * now on.
   */
  logIn(credentials?: Credentials): void {
    void this.logOut()
    this.shared = { ...this.shared, login: new Login(credentials) }
  }

  /**
   * Returns a handle for the session to which `ticket` gives access. A ticket is the secret string `session.ticket` of
   * a handle from `create`. Throws a TypeError if the ticket is malformed.
   */
  resume<T extends AnyType = AnyType>(ticket: string): Session<T> {
    return new Session(this.shared, readTicket(ticket).id, { ticket })
  }
}
