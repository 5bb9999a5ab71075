// backend/scsstore/login.go lists the rules of the three stores, and test/logins checks them.
import { type BackEnd, BatonError, type Contents, type Update } from '../backend.js'

/** Begins the key of each field, so that a field may have a name that no key may have. */
export const fieldPrefix = '.'

/**
 * The error of a request whose changes were not stored, because its login has ended, or has got another id or another
 * user, since the request loaded it.
 */
export class LoginEndedError extends Error {
  override name = 'LoginEndedError'
  readonly status = 409

  constructor() {
    super('the login has ended or changed its user during the request, so the changes were not stored')
  }
}

/** Returns the contents of a session, or undefined if there is none. */
export async function read(client: BackEnd, id: string, peek: boolean): Promise<Contents | undefined> {
  try {
    const contents = await client.session(id).getAll({ peek })
    // Just after an outage, the cluster's clock is behind.
    return contents.deadline && contents.deadline <= new Date() ? undefined : contents
  } catch (error) {
    if (isOutdated(error)) return undefined
    throw error
  }
}

/** Reports whether a request has failed because its session is gone, or is not as the request requires. */
function isOutdated(error: unknown): boolean {
  const codes = ['unknown_session', 'session_closed', 'session_expired', 'condition_failed']
  return error instanceof BatonError && codes.includes(error.code)
}

/** What one request knows of its login. */
export class Login {
  hasWritten = false
  /** Is set if the last save has failed. */
  hasFailed = false
  /** Is set if the login has turned out to be over, although the request has lost nothing. */
  hasEnded = false
  /** Is set from `regenerate` until the attempt to store the new id. */
  isGivenUp = false
  /** Is set if another request has ended the user's login, or has changed its user. */
  #isOutlived = false
  #lastSave: Promise<unknown> = Promise.resolve()

  /** `id` and `known` describe the session as the request has loaded or stored it. `id` is '' if there is none. */
  constructor(
    private readonly client: BackEnd,
    public id = '',
    public known: Contents = { keys: {}, user: '', ttlSeconds: 'never', deadline: null, version: '' },
  ) {}

  differsFrom(id: string, next: Contents): boolean {
    const { ifUser, set, delete: deleted, ...others } = this.#changesTo(next)
    return id !== this.id || Object.keys({ ...set, ...others }).length + deleted.length > 0
  }

  /** Stores the request's changes under an id, which may be new. Saves that overlap run one after the other. */
  save(id: string, next: Contents): Promise<void> {
    const run = async () => {
      if (!this.differsFrom(id, next)) return
      this.hasFailed = true
      if (this.#isOutlived && next.user) throw new LoginEndedError()
      if (id !== this.id) this.isGivenUp = false
      if (!this.id) await this.#create(id, next)
      else if (id === this.id) await this.#change(next)
      else await this.#renew(id, next)
      this.id = id
      this.known = next
      this.hasWritten = true
      this.hasFailed = false
    }
    return (this.#lastSave = this.#lastSave.then(run, run))
  }

  async end(): Promise<void> {
    await this.client.session(this.id).destroy()
    this.hasEnded = true
  }

  /** Ends a login that was given up, unless a pending save moves it to a new id. */
  endIfGivenUp(): Promise<void> {
    const run = async () => {
      if (!this.isGivenUp || !this.id) return
      await this.#retire()
      this.id = ''
    }
    return (this.#lastSave = this.#lastSave.then(run, run))
  }

  /** Ends the session, and finds out whether another request has done so first. */
  async #retire(): Promise<void> {
    if (await this.#tryUpdate({ ifUser: this.known.user, deadline: new Date(0) })) return
    this.#isOutlived ||= this.known.user !== '' // a guest goes on, because she may have sent her password twice
    await this.client.session(this.id).destroy()
  }

  async #create(id: string, { keys, user, ttlSeconds, deadline }: Contents): Promise<void> {
    await this.client.session(id).update({ clear: true, set: keys, user, ttlSeconds, deadline }, { open: true })
    this.hasEnded = false
  }

  /** Returns the update that turns the known contents into `next`. A new user replaces all fields. */
  #changesTo({ keys, user, ttlSeconds, deadline }: Contents): Update & { delete: string[] } {
    const { known } = this
    return {
      ifUser: known.user,
      delete: Object.keys(known.keys).filter(key => !(key in keys)),
      set: Object.fromEntries(Object.entries(keys).filter(([key, value]) => value !== known.keys[key])),
      ...(user !== known.user && { user, clear: true, set: keys }),
      ...(ttlSeconds !== known.ttlSeconds && { ttlSeconds }),
      ...(deadline?.getTime() !== known.deadline?.getTime() && { deadline }),
    }
  }

  #isLogout(next: Contents): boolean {
    return this.known.user !== '' && next.user === ''
  }

  async #tryUpdate(update: Update): Promise<boolean> {
    try {
      await this.client.session(this.id).update(update)
      return true
    } catch (error) {
      if (isOutdated(error)) return false
      throw error
    }
  }

  async #change(next: Contents): Promise<void> {
    const updating = this.#tryUpdate(this.#changesTo(next))
    if (!this.#isLogout(next)) {
      if (!(await updating)) throw new LoginEndedError()
    } else if (!(await updating.catch(() => false))) {
      // The user has changed, or the cluster is full.
      this.#isOutlived = true
      if ((await read(this.client, this.id, true))?.user) await this.end()
      this.hasEnded = true
    }
  }

  /**
   * Moves the login to a new id. It creates the new session before it ends the old one, so a list of the user's logins
   * always has one of them. Nobody learns the new id unless this request is the one that ends the old session.
   */
  async #renew(id: string, next: Contents): Promise<void> {
    if (this.#isLogout(next)) {
      await this.#retire().catch(() => this.end()) // a full cluster still deletes
      return this.#create(id, next)
    }
    await this.#create(id, next)
    await this.#retire()
    if (!this.#isOutlived || !next.user) return
    await this.client.session(id).destroy()
    throw new LoginEndedError()
  }
}
