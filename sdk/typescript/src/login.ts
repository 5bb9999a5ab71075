// The hooks that decide what a login gives.
import type { Readers } from './collections.js'

/** Each permission includes those before it: read pushes and run queries; also call; also close the session. */
export type Permission = 'listen' | 'call' | 'close'

export type Claims = Readonly<Record<string, any>>

/** A logged-in user who wants a session. */
export interface Applicant {
  /** The session's id, such as `doc:7`. */
  readonly id: string
  /** The user's identity, which the node has verified. It is never empty. */
  readonly user: string
  /** The claims of the user's JSON Web Token, such as roles. The node has verified them. Other credentials may have none. */
  readonly claims: Claims
  /** Aborts when the node no longer waits, after two seconds at most. */
  readonly signal: AbortSignal
}

/** The argument of `authorize`. It has a property for each of the collections in `C`. */
export type Login<S, C = {}> = LoginMembers<S> & Readers<C>

export interface LoginMembers<S> extends Applicant {
  /** The identity with which the session was opened, or the empty string. */
  readonly opener: string
  /** The state, with all acknowledged calls. */
  readonly state: Readonly<S>
}

type Answer<T> = T | false | null | undefined | Promise<T | false | null | undefined>

export interface LoginHooks<S, C> {
  /**
   * Returns what a logged-in user without a ticket may do in an existing session, or false. Without this hook a login
   * gives nothing. It must change nothing, and may run several times. Nodes use a permission again for up to five seconds,
   * and a page that was admitted stays until `tx.expel`, a revocation or its next token. An AppError refuses the user with that error.
   */
  authorize?: (login: Login<S, C>) => Answer<Permission>
  /**
   * Returns whether a user may open a session that does not exist, by `client.create` or with `open: true`. The user becomes its
   * `opener`, and then `onCreate` and `authorize` run. Without this hook no login opens a session.
   */
  authorizeOpen?: (applicant: Applicant) => Answer<true>
}

/** Returns the hooks of a definition. It throws a TypeError if they are invalid. */
export function loginHooksOf({
  authorize,
  authorizeOpen,
  collections = {},
}: Record<string, any>): LoginHooks<any, any> {
  for (const [name, hook] of Object.entries({ authorize, authorizeOpen })) {
    if (hook !== undefined && typeof hook !== 'function') throw new TypeError(`${name} is not a function`)
  }
  if (authorizeOpen && !authorize)
    throw new TypeError('authorizeOpen needs authorize, which admits the user to the new session')
  const taken = authorize && ['id', 'user', 'claims', 'opener'].find(name => name in collections)
  if (taken) throw new TypeError(`"${taken}" is a member of the argument of authorize: rename the collection`)
  return { authorize, authorizeOpen }
}
