// The hooks `authorize` and `authorizeOpen`, which decide what a logged-in user may do with a session.
import type { Readers } from './collections.js'

/**
 * What a user may do in a session. `listen` allows reading pushes and running queries, `call` also allows calls, and
 * `close` also allows the calls that are declared with that permission, such as the `destroy` of a chat.
 */
export type Permission = 'listen' | 'call' | 'close'

export type Claims = Readonly<Record<string, any>>

/** A logged-in user who asks to open or use a session. */
export interface Applicant {
  /** The session's id, such as `doc:7`. */
  readonly id: string
  /** The user's identity, which the node has verified. It is never empty. */
  readonly user: string
  /**
   * The claims of the user's JSON Web Token, such as roles. The node has verified them. The object may be empty if the
   * user has logged in with another kind of token.
   */
  readonly claims: Claims
  /** Aborts when the node stops waiting for the hook's result, after two seconds at most. */
  readonly signal: AbortSignal
}

/** The argument of `authorize`. It has a property for each of the collections in `C`. */
export type AccessRequest<S, C = {}> = AccessRequestMembers<S> & Readers<C>

export interface AccessRequestMembers<S> extends Applicant {
  /** The user by whom or for whom the session was created, or '' if it was created without a user. */
  readonly opener: string
  /** The session's state, including the effects of all acknowledged calls. */
  readonly state: Readonly<S>
}

type Answer<T> = T | false | null | undefined | Promise<T | false | null | undefined>

export interface AuthorizationHooks<S, C> {
  /**
   * Returns a logged-in user's permission in an existing session, or false to refuse the user. The hook is not asked
   * about clients that present the session's ticket (its access secret). Without the hook, all other users are refused.
   * The hook must change nothing, and may run several times. Throw an AppError to refuse the user with that error.
   *
   * Nodes cache a permission for up to five seconds. For a connected client, the hook runs again after a deploy, after a
   * change of what it has read, and for a new token. `tx.expel` and a revocation end the access at once.
   */
  authorize?: (request: AccessRequest<S, C>) => Answer<Permission>
  /**
   * Returns whether a logged-in user may create a session, with `client.create` or with `open: true`. If so, the user
   * is recorded as the session's `opener`, and then `onCreate` and `authorize` run. Without this hook, being logged in
   * does not allow a user to create sessions of this type.
   */
  authorizeOpen?: (applicant: Applicant) => Answer<true>
}

/**
 * Returns the hooks `authorize` and `authorizeOpen` of a session definition. Throws a TypeError if they are invalid.
 */
export function authorizationHooksOf({
  authorize,
  authorizeOpen,
  collections = {},
}: Record<string, any>): AuthorizationHooks<any, any> {
  for (const [name, hook] of Object.entries({ authorize, authorizeOpen })) {
    if (hook !== undefined && typeof hook !== 'function') throw new TypeError(`${name} is not a function`)
  }
  if (authorizeOpen && !authorize)
    throw new TypeError('authorizeOpen needs authorize, which admits the user to the new session')
  const taken = authorize && ['id', 'user', 'opener'].find(name => name in collections)
  if (taken) throw new TypeError(`"${taken}" is a member of the argument of authorize: rename the collection`)
  return { authorize, authorizeOpen }
}
