// A store for express-session. See docs/guides/web-servers.md.
import { createHmac } from 'node:crypto'
import type { Request, RequestHandler, Response } from 'express'
import session, { type SessionData, type SessionOptions } from 'express-session'
import { type BackEnd, backEnd, BatonError, type Contents } from './backend.js'
import { holdResponse } from './express/held-response.js'
import { fieldPrefix, Login, LoginEndedError, read } from './express/login.js'

export { LoginEndedError } from './express/login.js'

export interface LoginStoreOptions {
  /** A random text of at least 16 characters, which only your web servers know. Changing it logs all users out. */
  secret: string
  /** Returns the user who is logged in, or nothing. */
  user(session: SessionData): string | number | null | undefined
  /** The default is `backEnd()`, which reads BATON_NODES and BATON_TOKEN. */
  client?: BackEnd
  /** Begins the ids of the sessions, and has a colon. It must not be that of a session type. The default is `login:`. */
  prefix?: string
  /** How long a login lasts after its last request if its cookie has no `maxAge`. The default is a day. */
  ttlSeconds?: number
  /** How long a login lasts at most after it has got its id, even if it is in use. By default there is no limit. */
  lifetimeSeconds?: number
}

/** One login of a user. Its `id` does not reveal the cookie. */
export interface ListedLogin {
  id: string
  session: SessionData
  isCurrent: boolean
}

type Callback<T = void> = (error?: unknown, value?: T) => void

/** How often `endAll` lists the logins at most. It repeats that because a login may get a new id meanwhile. */
const endRoundsMax = 20
const idDigits = 32
/** A hundred years. */
const ttlSecondsMax = 3_155_760_000

/**
 * Keeps the sessions of express-session in Baton. A request stores only the top-level fields that it has changed, so
 * parallel requests keep each other's changes. A request that has loaded a login before a logout cannot bring it back.
 * `all`, `length`, `clear` and `touch` are not supported.
 */
export class LoginStore extends session.Store {
  readonly #options: LoginStoreOptions
  readonly #client: BackEnd
  readonly #prefix: string
  /** By request, and by each result of `get`. A session object keeps its own after a `reload`. */
  readonly #logins = new WeakMap<object, Login>()
  /** The requests whose responses have not begun. */
  readonly #awaitingResponse = new WeakSet<Request>()
  /** The calls of `destroy` in progress, by id. A response waits for them, because many sites do not. */
  readonly #endings = new Map<string, Promise<unknown>>()

  /** Throws a TypeError if an option is invalid. */
  constructor(options: LoginStoreOptions) {
    super()
    this.#prefix = options.prefix ?? 'login:'
    if (!(options.secret?.length >= 16))
      throw new TypeError('set secret to at least 16 random characters, such as from `openssl rand -hex 16`')
    if (typeof options.user !== 'function')
      throw new TypeError('set user to a function such as session => session.userId')
    if (!this.#prefix.includes(':')) throw new TypeError('set prefix to a text with a colon, such as login:')
    this.#options = options
    this.#client = options.client ?? backEnd()
  }

  /** express-session sets this property of its store. Only `middleware` lets it. */
  private set generate(_: (req: Request) => void) {
    throw new TypeError('use store.middleware(options) in place of session({ ...options, store })')
  }

  /**
   * Returns express-session's middleware with this store. A response waits until its request's changes are stored. If
   * that fails, your error handler responds instead.
   */
  middleware(options: Omit<SessionOptions, 'store'>): RequestHandler {
    Object.defineProperty(this, 'generate', { writable: true })
    const load = session({ ...options, store: this })
    return (req, res, next) => {
      if (req.session) return next()
      load(req, res, (error?: unknown) => {
        const isResponse = typeof res.getHeaders === 'function' // servers for WebSockets pass a placeholder
        if (!error && req.session && isResponse) this.#saveBeforeResponse(req, res, options, next)
        next(error)
      })
    }
  }

  /** Returns the logins of a user, without prolonging them. `isCurrent` is set for the login of `req`. */
  async list(user: string | number, req?: Request): Promise<ListedLogin[]> {
    const logins = []
    for (const id of await this.#listIDs(user)) {
      const contents = await read(this.#client, id, true)
      if (contents?.user === nameOf(user))
        logins.push({ id, session: decode(contents), isCurrent: id === (req && this.#loginOf(req).id) })
    }
    return logins
  }

  /** Ends the login with an `id` from `list`. It does nothing unless that is a login of the given user. */
  async end(user: string | number, id: string): Promise<void> {
    if ((await this.#listIDs(user)).includes(id)) await this.#client.session(id).destroy()
  }

  /** Ends all logins of a user, apart from that of the request `except`. */
  async endAll(user: string | number, { except }: { except?: Request } = {}): Promise<void> {
    for (let round = 0; round < endRoundsMax; round++) {
      const ids = (await this.#listIDs(user)).filter(id => id !== (except && this.#loginOf(except).id))
      if (ids.length === 0) return
      for (const id of ids) await this.#client.session(id).destroy()
    }
    throw new Error('the user keeps logging in: lock the account, and try again')
  }

  override get(sid: string, callback: Callback<SessionData | null>): void {
    callBack(callback, async () => {
      const id = this.#idOf(sid)
      const contents = await read(this.#client, id, false)
      if (!contents?.keys[`${fieldPrefix}cookie`]) return null
      const data = decode(contents)
      this.#logins.set(data, new Login(this.#client, id, contents))
      return data
    })
  }

  override createSession(req: Request, data: SessionData): session.Session & SessionData {
    const created = super.createSession(req, data)
    this.#logins.set(req, this.#loginOf(data)).set(created, this.#loginOf(data))
    return created
  }

  override set(sid: string, data: SessionData, callback?: Callback): void {
    callBack(callback, async () => {
      const { req } = data as { req?: Request }
      const login = this.#logins.get(data) ?? (req && this.#loginOf(req))
      if (!login) throw new TypeError('pass set the object that get has returned: a copy could undo a logout')
      if (req && req.sessionID !== sid) throw new LoginEndedError()
      this.#logins.set(data, login)
      await login.save(this.#idOf(sid), this.#encode(login, sid, data))
    })
  }

  override destroy(sid: string, callback?: Callback): void {
    callBack(callback, async () => {
      const id = this.#idOf(sid)
      const ending = this.#client.session(id).destroy()
      this.#endings.set(id, ending)
      return ending.finally(() => this.#endings.get(id) === ending && this.#endings.delete(id)).then(() => {})
    })
  }

  /**
   * Before a response, the former session ends when the new one is stored, so that a logout in between still reaches it.
   * Otherwise no save may follow, and it ends at once.
   */
  override regenerate(req: Request, callback: Callback): void {
    callBack(callback, async () => {
      this.generate(req)
      this.#loginOf(req).isGivenUp = true
      if (!this.#awaitingResponse.has(req)) await this.#loginOf(req).endIfGivenUp()
    })
  }

  #saveBeforeResponse(req: Request, res: Response, options: SessionOptions, fail: Callback): void {
    const firstSID = req.sessionID
    const dropCookie = () => Object.assign(req, { sessionID: undefined }) // express-session then ignores the session
    if (!Reflect.get(req, 'upgrade') && !res.closed) this.#awaitingResponse.add(req)
    res.once('close', () => {
      this.#awaitingResponse.delete(req)
      this.#loginOf(req).endIfGivenUp().catch(console.error)
    })
    const save = (): Promise<unknown> | undefined => {
      this.#awaitingResponse.delete(req)
      if (typeof req.sessionID !== 'string') return
      const login = this.#loginOf(req)
      const id = this.#idOf(req.sessionID)
      if (!req.session) {
        const mustEnd = login.id && (id !== login.id || options.unset === 'destroy')
        return mustEnd ? login.end().then(dropCookie) : this.#endings.get(id)
      }
      if (login.hasFailed && res.statusCode >= 400) return void dropCookie() // the response reports that failure
      const next = this.#encode(login, req.sessionID, req.session)
      const isUninitialized = !login.id && req.sessionID === firstSID && Object.keys(next.keys).length === 1
      if (isUninitialized && options.saveUninitialized === false) return
      if (login.differsFrom(id, next)) return login.save(id, next).then(() => login.hasEnded && dropCookie())
      const maySendCookie = !res.headersSent && (options.rolling || login.hasWritten)
      if (maySendCookie) return read(this.#client, id, false).then(contents => contents ?? dropCookie())
    }
    holdResponse(res, save, error => {
      dropCookie()
      fail(asServerError(error))
    })
  }

  /**
   * Returns the id of a cookie's session. The id is a hash, because operators and logs see ids. The hash has a key,
   * because a client that may open sessions could otherwise store a login for a cookie of its choice.
   */
  #idOf(sid: string): string {
    return this.#prefix + createHmac('sha256', this.#options.secret).update(sid).digest('hex').slice(0, idDigits)
  }

  #loginOf(owner: object): Login {
    if (!this.#logins.has(owner)) this.#logins.set(owner, new Login(this.#client))
    return this.#logins.get(owner)!
  }

  async #listIDs(user: string | number): Promise<string[]> {
    const ids = []
    for await (const { id } of this.#client.list(this.#prefix, { identity: nameOf(user) })) ids.push(id)
    return ids.filter(id => id.length === this.#prefix.length + idDigits) // others are of a site with a longer prefix
  }

  /** Each field is one key, which holds its JSON as a text. */
  #encode(login: Login, sid: string, data: SessionData): Contents {
    const { ttlSeconds = 86_400, lifetimeSeconds } = this.#options
    // Each request moves `expires`, and may take a millisecond off `originalMaxAge`. Neither must count as a change.
    const { expires, originalMaxAge, ...cookie } = JSON.parse(JSON.stringify(data.cookie))
    const seconds = typeof originalMaxAge === 'number' ? Math.ceil(originalMaxAge / 1000) : null
    const fields = Object.entries({ ...data, cookie: { ...cookie, originalMaxAge: seconds && seconds * 1000 } })
    let deadline = this.#idOf(sid) === login.id ? login.known.deadline : null
    if (lifetimeSeconds) deadline ??= new Date(Date.now() + lifetimeSeconds * 1000)
    if (seconds !== null && seconds <= 0) deadline = new Date(0)
    return {
      keys: Object.fromEntries(
        fields.map(([name, value]) => [fieldPrefix + name, JSON.stringify(value)]).filter(([, json]) => json),
      ),
      user: nameOf(this.#options.user(data)),
      ttlSeconds: Math.min(Math.max(seconds ?? Math.ceil(ttlSeconds), 1), ttlSecondsMax),
      deadline,
      version: '',
    }
  }
}

function decode({ keys }: Contents): SessionData {
  const data = Object.fromEntries(
    Object.entries(keys).map(([key, json]) => [key.slice(fieldPrefix.length), JSON.parse(json)]),
  )
  const { originalMaxAge } = data.cookie
  data.cookie.expires = originalMaxAge === null ? null : new Date(Date.now() + originalMaxAge).toISOString()
  return data as SessionData
}

function nameOf(user: unknown): string {
  if (!['string', 'number'].includes(typeof (user ?? '')))
    throw new TypeError('a user is a string or a number, such as session.user?.id?.toString()')
  return String(user ?? '')
}

/** Express responds with an error's `status`. A 401 for the site's API token must not look like the visitor's logout. */
function asServerError(error: unknown): unknown {
  return error instanceof BatonError
    ? new Error(`the session store has failed: ${error.message}`, { cause: error })
    : error
}

/** Calls `callback` outside of the promise, so that its exceptions are not taken for failures of `run`. */
function callBack<T>(callback: Callback<T> | undefined, run: () => Promise<T>): void {
  run().then(
    value => callback && process.nextTick(callback, null, value),
    error => callback && process.nextTick(callback, asServerError(error)),
  )
}
