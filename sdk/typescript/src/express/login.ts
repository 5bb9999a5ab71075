// The stores for scs and Django follow the same rules as this file. test/logins checks all three.
import { type BackEnd, BatonError, type Contents, type Update } from '../backend.js'

/** Begins the key of each field, so that a field may have a name that no key may have. */
export const fieldPrefix = '.'

/** How often a login is copied to its new id at most, while other requests go on changing it. */
const renewalsMax = 8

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
    // A full cluster stores no fields, but still deletes.
    if (this.#isLogout(next)) this.hasEnded = !(await updating.catch(() => this.end()))
    else if (!(await updating)) throw new LoginEndedError()
  }

  /**
   * Moves the login to a new id. It creates the new session before it ends the old one, so a list of the user's logins
   * always has one of them. Nobody learns the new id unless this request is the one that ends the old session.
   */
  async #renew(id: string, next: Contents): Promise<void> {
    if (this.#isLogout(next)) {
      await this.end()
      return this.#create(id, next)
    }
    const changes = this.#changesTo(next)
    let { version } = this.known
    let failure = new Error('the id was not renewed, because other requests keep changing the login')
    for (let attempt = 0; attempt < renewalsMax; attempt++) {
      await this.#create(id, next)
      if (await this.#tryUpdate({ ifVersion: version, deadline: new Date(0) })) return
      const current = await read(this.client, this.id, true)
      if (current?.user !== this.known.user) {
        if (this.known.user === '') return // no login returns: the user may have sent her password twice
        failure = new LoginEndedError()
        break
      }
      for (const key of changes.delete) delete current.keys[key]
      if (!changes.clear) next = { ...next, keys: { ...current.keys, ...changes.set } }
      version = current.version
    }
    await this.client.session(id).destroy()
    throw failure
  }
}
