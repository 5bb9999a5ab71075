// The stores for scs and Django follow the same rules as this file. test/logins checks all three.
import { type BackEnd, BatonError, type Contents, type Update } from '../backend.js'

/** Begins the key of each field, so that a field may have a name that no key may have. */
export const fieldPrefix = '.'

/** How long a sealed session lasts if its renewal does not finish. */
const sealSeconds = 60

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

/** Returns the contents of a session, or undefined if there is none. Only `peek` finds a sealed session. */
export async function read(client: BackEnd, id: string, peek: boolean): Promise<Contents | undefined> {
  try {
    const contents = await client.session(id).getAll({ peek })
    if (contents.user === id && !peek) return undefined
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

  /** Ends the login after its pending saves. If another request has done so first, this one cannot store a user afterwards. */
  giveUp(): Promise<void> {
    const run = async () => {
      if (this.id && (await this.client.session(this.id).destroy())) this.id = ''
    }
    return (this.#lastSave = this.#lastSave.then(run, run))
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
      await this.end()
      return this.#create(id, next)
    }
    try {
      await this.#move(id, next)
    } catch (error) {
      if (!isOutdated(error)) {
        await this.end() // the application has given up the old id, whether or not the new one is stored
        throw error
      }
      if (this.known.user === '') return // no login returns: the user may have sent her password twice
      await this.client.session(id).destroy()
      throw new LoginEndedError()
    }
  }

  /**
   * Creates the new session, and ends the old one. If other requests have changed the old session, it seals that
   * session, and copies their changes. A sealed session has its own id for its user, so no request can load or change it.
   */
  async #move(id: string, next: Contents): Promise<unknown> {
    const old = this.client.session(this.id)
    const changes = this.#changesTo(next)
    const deadline = new Date(0)
    await this.#create(id, next)
    if (changes.clear) return old.update({ ifUser: this.known.user, deadline })
    if (await this.#tryUpdate({ ifVersion: this.known.version, deadline })) return
    await old.update({ ifUser: this.known.user, user: this.id, ttlSeconds: sealSeconds })
    const { keys } = await old.getAll({ peek: true })
    for (const key of changes.delete) delete keys[key]
    await this.client.session(id).update({ clear: true, set: { ...keys, ...changes.set } })
    return old.update({ deadline })
  }
}
