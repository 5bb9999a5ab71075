// The node's operations on the logins of a web server. baton-sdk/express is built on them.
import { BatonError, type RequestOptions } from '../client.js'
import { noRoomCodes } from '../client/codes.js'
import { asBuffer, checkUnicode, decodeContents, encodeFields, type LoginContents, toBase64 } from './login-contents.js'
import { type ImportedLogin, type ImportOptions, importLogins, type Matches, matchLogins } from './login-moves.js'
import { Outage } from './outage.js'
import type { Transport } from './transport.js'

/**
 * The result of a save or a logout. `done`: it has taken effect. `refused`: the login's cookie or user has changed
 * since the request loaded the login. `ended`: the login had ended already.
 */
export type LoginOutcome = 'done' | 'refused' | 'ended'

export interface LoadedLogin extends LoginContents {
  /** Stays the same when a user's cookie is rotated, and is no secret. */
  id: string
  /** Is '' for an anonymous login. */
  user: string
  /** The idle timeout, or 0. */
  ttlMs: number
  /** The Unix time at which the login ends even if it is in use, or 0. */
  deadlineMs: number
  /** For this many milliseconds after the call of `load`, `prolong` would write nothing, so you can skip it. */
  prolongInMs: number
}

export interface UsersLogin extends LoginContents {
  id: string
  /** When the login got its user. */
  userSince: Date
  /** When the login was last saved or prolonged. */
  lastUsed: Date
}

export interface LoginChange {
  /** The cookie under which the request has loaded or last stored the login. Without it, the save creates a login. */
  cookie?: string
  /** The user that the login had when the request loaded it or last stored it. */
  loadedUser?: string
  /**
   * The cookie from now on, for a new login or a rotation. If the login had a user, it must come from `rotatedCookie`.
   * Otherwise it is any text with at least 100 random bits that does not have the form of a rotated cookie.
   */
  newCookie?: string
  /** The user from now on, or '' for nobody. */
  user: string
  /** Replaces the login's data and its timeouts; if omitted, both stay. Required if the cookie or the user changes. */
  value?: Uint8Array
  /**
   * The independent fields to set; null deletes a field. If the cookie or the user changes, all other stored fields are
   * deleted.
   */
  fields?: Map<string, Uint8Array | null>
  /**
   * The idle timeout, or 0 for none. Unless `exactTTL` is set, the cluster adds a grace period of an eighth of the
   * timeout, so that most calls of `prolong` need not write.
   */
  ttlMs?: number
  exactTTL?: boolean
  /** The Unix time at which the login ends even if it is in use, or 0 for none. */
  deadlineMs?: number
}

/** Options of `prolong` that apply a site's new timeouts to a login that was stored before they were changed. */
export interface NewTimeouts {
  /** `ttlMs` replaces the idle timeout if that is still `loadedTTLMs`. */
  loadedTTLMs?: number
  ttlMs?: number
  /** Applies only if the login has no deadline yet. */
  deadlineMs?: number
}

/** The most logins in one `check`. */
export const checkedLoginsMax = 1000

const sitePattern = /^[a-z0-9][a-z0-9._-]{0,62}$/
const cookieAlphabet = 'abcdefghijklmnopqrstuvwxyz234567'
const cookieRandomLength = 21
const writes = ['save', 'end', 'end-one', 'end-all']

/** Returns a new random cookie for the login `id`. Pass it as `newCookie` to rotate the cookie of a user's login. */
export function rotatedCookie(id: string): string {
  const random = crypto.getRandomValues(new Uint8Array(cookieRandomLength))
  return `${id}.${Array.from(random, byte => cookieAlphabet[byte % cookieAlphabet.length]).join('')}`
}

/**
 * The operations on the logins of one site. A method fails with a BatonError if the cluster cannot run it. It fails at
 * once, without retries, if a budget or quota is full, and with `unavailable` while the cluster is known not to
 * respond. A method fails with a TypeError if a user or a field's name is not valid Unicode.
 */
export class Logins {
  readonly #transport: Transport
  readonly #path: string
  readonly #timeoutMs: number
  readonly #outage: Outage

  constructor(transport: Transport, site: string, timeoutMs: number) {
    if (typeof site !== 'string' || !sitePattern.test(site))
      throw new TypeError("set site to a name such as 'shop': 1 to 63 of a-z, 0-9 and, after the first, . _ -")
    this.#transport = transport
    this.#path = `/v1/logins/${site}/`
    this.#timeoutMs = timeoutMs
    this.#outage = new Outage(timeoutMs)
  }

  /** Returns the login of a cookie, or undefined if the cookie is not valid. It does not prolong the login. */
  async load(cookie: string, options?: RequestOptions): Promise<LoadedLogin | undefined> {
    const reply = await this.#send('load', { cookie }, options)
    const { outcome, id, user = '', ttl_ms = 0, deadline_ms = 0, prolong_in_ms = 0 } = reply
    // Just after an outage the cluster's clock is behind, so the deadline is checked here too.
    if (outcome !== 'done' || (deadline_ms && deadline_ms <= Date.now())) return undefined
    const { value, fields } = decodeContents(reply)
    return { id, user, value, fields, ttlMs: ttl_ms, deadlineMs: deadline_ms, prolongInMs: prolong_in_ms }
  }

  /** Restarts a login's idle timeout, and returns whether the cookie is valid. */
  async prolong(cookie: string, options: RequestOptions & NewTimeouts = {}): Promise<boolean> {
    const body = { cookie, loaded_ttl_ms: options.loadedTTLMs, ttl_ms: options.ttlMs, deadline_ms: options.deadlineMs }
    return (await this.#send('prolong', body, options)).outcome === 'done'
  }

  /**
   * Creates or changes a login, and returns the outcome, with the login's id if the outcome is `done`. The outcome is
   * `refused` if the login has another cookie, or a user who is neither `loadedUser` nor `user`. A save that removes
   * the user is a logout, and has the outcomes of `end`. If a logout has too much data to store, the login is ended
   * instead.
   */
  async save(change: LoginChange, options?: RequestOptions): Promise<{ outcome: LoginOutcome; id: string }> {
    const body = {
      cookie: change.cookie,
      new_cookie: change.newCookie,
      loaded_user: checkUnicode(change.loadedUser ?? ''),
      user: checkUnicode(change.user),
      value: change.value && toBase64(change.value),
      fields: encodeFields(change.fields),
      ttl_ms: change.ttlMs,
      exact_ttl: change.exactTTL,
      deadline_ms: change.deadlineMs,
    }
    try {
      const { outcome, id = '' } = await this.#send('save', body, options)
      return { outcome, id }
    } catch (error) {
      const isLogout = change.loadedUser && !change.user
      if (!isLogout || !(error instanceof BatonError) || error.code !== 'request_too_large') throw error
      const outcome = await this.end(change.cookie ?? '', change.loadedUser, options)
      return { outcome: outcome === 'done' ? 'ended' : outcome, id: '' }
    }
  }

  /**
   * Ends the login that has `cookie`. `loadedUser` is the user that the login had when the request loaded it. The
   * outcome is `refused` if that user's login has got a new cookie meanwhile, and so still exists.
   */
  async end(cookie: string, loadedUser = '', options?: RequestOptions): Promise<LoginOutcome> {
    return (await this.#send('end', { cookie, loaded_user: checkUnicode(loadedUser) }, options)).outcome
  }

  /** Returns all logins of a user, without prolonging them. */
  async list(user: string, options?: RequestOptions): Promise<UsersLogin[]> {
    const logins: UsersLogin[] = []
    let after: string | undefined
    do {
      const page = await this.#send('list', { user: checkUser(user), after }, options)
      for (const login of page.logins ?? []) {
        const times = { userSince: new Date(login.user_since_ms ?? 0), lastUsed: new Date(login.used_ms ?? 0) }
        logins.push({ id: login.id, ...decodeContents(login), ...times })
      }
      after = page.next
    } while (after)
    return logins
  }

  /** Ends the login `id` if it is one of `user`, and returns whether it was. */
  async endOne(user: string, id: string, options?: RequestOptions): Promise<boolean> {
    return (await this.#send('end-one', { user: checkUser(user), id }, options)).outcome === 'done'
  }

  /**
   * Ends all logins of a user, apart from the one with the id `except`, and returns their number. It fails unless every
   * cell (Raft group) of the cluster has answered.
   */
  async endAll(user: string, except?: string, options?: RequestOptions): Promise<number> {
    return (await this.#send('end-all', { user: checkUser(user), except }, options)).count ?? 0
  }

  /**
   * Returns the indexes of the logins whose cookie is dead, or whose user is not the given one. It leaves out the logins
   * that the cluster cannot read at the moment, and prolongs none. It takes up to 1,000 logins.
   */
  async check(logins: readonly { cookie: string; user: string }[], options: RequestOptions = {}): Promise<number[]> {
    const request = this.#newRequest('check', { logins: logins.map(({ cookie, user }) => ({ cookie, user })) }, options)
    // A node responds to a check even in an outage, so that is no sign of life.
    const { timeoutMs = this.#timeoutMs, signal } = options
    return decodeReply(await this.#transport.send(request, { timeoutMs, signal })).ended
  }

  /**
   * Stores the given logins for the site, and returns their number. Of those that an earlier import has stored, it sends
   * only the ones that differ, and ends those that are not among the given ones. You can repeat an import after an error.
   * It fails with `condition_failed` once the site has served a save or a logout.
   */
  import(logins: AsyncIterable<ImportedLogin> | Iterable<ImportedLogin>, options: ImportOptions = {}): Promise<number> {
    return importLogins(step => this.#send('import', step), logins, options)
  }

  /**
   * Finds the logins that have the given cookies, for a site that goes back to its former store. It fails unless it has a
   * definite answer for each, and prolongs none. It fails with `condition_failed` unless the site has served since its last
   * import, because the former store may be newer then.
   */
  match(cookies: readonly string[]): Promise<Matches> {
    return matchLogins(body => this.#send('match', body), cookies)
  }

  /** Closes the site, once its former store is up to date. It then serves and matches nothing until the next import. */
  async leave(): Promise<void> {
    await this.#send('leave', {})
  }

  async #send(operation: string, input: object, options: RequestOptions = {}): Promise<any> {
    const request = this.#newRequest(operation, input, options)
    const send = (timeoutMs: number) => this.#transport.send(request, { timeoutMs, signal: options.signal })
    return decodeReply(await this.#outage.run(send, options.timeoutMs))
  }

  #newRequest(operation: string, input: object, { traceparent }: RequestOptions) {
    return {
      verb: 'POST',
      path: this.#path + operation,
      body: Buffer.from(JSON.stringify(input)),
      key: writes.includes(operation) ? crypto.randomUUID() : undefined,
      traceparent,
      inspect: this.#inspect,
    }
  }

  readonly #inspect = (error: BatonError, headers: Headers): BatonError => {
    // A node names the leader only while its cell has one that works.
    if (headers.has('retry-after') && headers.has('baton-leader')) this.#outage.noteLife()
    const hasNoRoom = noRoomCodes.includes(error.code) // room seldom returns within a deadline
    return hasNoRoom ? new BatonError(error.code, error.message, { status: error.status }) : error
  }
}

function decodeReply({ body }: { body: Uint8Array }): any {
  try {
    const reply = JSON.parse(asBuffer(body).toString())
    if (typeof reply.outcome === 'string') return reply
  } catch {
    // The error below says what to do.
  }
  throw new BatonError('bad_response', "the response is not Baton's: check the URLs of the nodes")
}

function checkUser(user: string): string {
  if (!user) throw new TypeError('the user is empty: pass the name of a user')
  return checkUnicode(user)
}
