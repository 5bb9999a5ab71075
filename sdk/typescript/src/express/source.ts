// Reads and changes a site's former store.
import type { SessionData, Store } from 'express-session'

/**
 * A store of express-session that can list its sessions. If it keeps them in Redis, `client` is the client of node-redis or
 * ioredis, and each session's key is `prefix` followed by its id. The way back also needs `set` and `destroy`.
 */
export type Source = Pick<Store, 'all'> &
  Partial<Pick<Store, 'get' | 'set' | 'destroy'>> & {
    ids?(callback: (error: unknown, ids?: any) => void): unknown
    client?: unknown
    prefix?: unknown
    /** In connect-redis, the seconds for which a session lasts whose cookie has no `maxAge`. */
    ttl?: unknown
  }

/** What a move needs of a client of node-redis or ioredis. */
interface RedisClient {
  pTTL?(key: string): unknown
  pttl?(key: string): unknown
  pExpire?(key: string, ms: number): unknown
  pexpire?(key: string, ms: number): unknown
  masters?: unknown
  isCluster?: boolean
}

/** A session's id, and the session or the error of reading it. */
export type Entry = [string, SessionData | Error]

export interface MoveOptions {
  /** Gets the number of logins so far. By default, that is printed every five seconds. */
  progress?(count: number): void
}

/** So many requests to the former store are sent at once. */
const requestsAtOnce = 256
const progressIntervalMs = 5000
/** How much of an id an error may show: enough to find its session, and far too little to use it. */
const shownCharsMax = 6

export function printProgress(): (count: number) => void {
  let last = performance.now()
  return count => {
    if (performance.now() - last < progressIntervalMs) return
    last = performance.now()
    console.error(`${count} logins so far`)
  }
}

export const shorten = (id: string): string =>
  JSON.stringify(`${id.slice(0, Math.min(id.length >> 2, shownCharsMax))}…`)

/** Names a login by the beginning of its id, and by its user, who may be unknown. */
export function skipError(id: string, user: string, cause: unknown): Error {
  const ofUser = user && ` of the user ${JSON.stringify(user.slice(0, 80))}`
  return new Error(`cannot copy the login ${shorten(id)}${ofUser}: ${cause instanceof Error ? cause.message : cause}`, {
    cause,
  })
}

/** Yields all sessions, in groups. */
export async function* listGroups(source: Source): AsyncIterable<Entry[]> {
  if (typeof source?.all !== 'function') throw new TypeError('pass a former store that has the method all')
  const client = source.client as RedisClient | undefined
  if (client?.masters || client?.isCluster) throw new TypeError('cannot list all shards of a Redis Cluster')
  let all: Awaited<ReturnType<typeof listAll>>
  try {
    all = await listAll(source)
  } catch (error) {
    if (!(source.ids && source.get)) throw error
    return yield* readOneByOne(source, await ask<string[]>(done => source.ids!(done)))
  }
  while (all.length > 0) yield all.splice(-requestsAtOnce)
}

/** Stores return either an object whose keys are the ids, or a list of sessions to which they have added `id`. */
async function listAll(source: Source): Promise<Entry[]> {
  const all = await ask<SessionData[] | Record<string, SessionData> | null>(done => source.all!(done))
  if (!Array.isArray(all)) return Object.entries(all ?? {})
  return all.map(({ id, ...session }: SessionData & { id?: unknown }) => {
    if (typeof id === 'string') return [id, session as SessionData]
    throw new TypeError(
      'the former store lists its sessions without their ids: pass an object whose method all returns them by id',
    )
  })
}

/** Finds the entries that have failed `all`, such as malformed JSON or a counter. A store that is down fails here too. */
async function* readOneByOne(source: Source, ids: string[]): AsyncIterable<Entry[]> {
  const read = (id: string) =>
    getSession(source, id).catch(error => {
      if (error instanceof SyntaxError) return new Error('it is not valid JSON')
      if (error?.message?.startsWith('WRONGTYPE')) return null // a set or a hash in Redis, which `all` leaves out too
      throw error
    })
  while (ids.length > 0) {
    const group = await Promise.all(ids.splice(-requestsAtOnce).map(async id => [id, await read(id)]))
    yield group.filter((entry): entry is Entry => Boolean(entry[1]))
  }
}

/** `promisify` would print a warning for the stores that also return a promise, as connect-redis does. */
function ask<T = void>(call: (done: (error?: unknown, value?: T) => void) => unknown): Promise<T> {
  return new Promise((resolve, reject) => call((error, value) => (error ? reject(error) : resolve(value as T))))
}

function getSession(source: Source, id: string): Promise<SessionData | null> {
  return ask(done => source.get!(id, done))
}

export function destroySession(source: Source, id: string): Promise<void> {
  if (!source.destroy) throw new TypeError('pass a former store that has the method destroy')
  return ask(done => source.destroy!(id, done))
}

/** A cookie without `maxAge` has no date, so only Redis itself can be told when such a session ends. */
export async function setSession(source: Source, id: string, session: SessionData, leftMs: number): Promise<void> {
  if (!source.set) throw new TypeError('pass a former store that has the method set')
  session.cookie.expires &&= new Date(Date.now() + leftMs)
  await ask(done => source.set!(id, session, done))
  const client = source.client as RedisClient | undefined
  if (typeof source.prefix === 'string')
    await (client?.pExpire ?? client?.pexpire)?.call(client, source.prefix + id, leftMs)
}

/**
 * Returns the milliseconds for which the former store would keep a session, 0 if that is unknown, or undefined if the session
 * is gone. The date in a stored cookie may be too early, because connect-redis and others do not change it in `touch`.
 */
export async function findTimeLeft(source: Source, id: string, session: SessionData): Promise<number | undefined> {
  if (source.client && typeof source.prefix === 'string') {
    const leftMs = await askRedisForTimeLeft(source.client as RedisClient, source.prefix + id)
    const hasNoExpiry = leftMs === -1
    if (!hasNoExpiry) return leftMs > 0 ? leftMs : undefined
  }
  if (!session.cookie?.expires) return 0
  const leftMs = new Date(session.cookie.expires).getTime() - Date.now()
  if (leftMs > 0) return leftMs
  return source.get && (await getSession(source, id)) ? 0 : undefined
}

/** Versions 7 and 8 of connect-redis wrap their client in an object that cannot read a TTL. */
async function askRedisForTimeLeft(client: RedisClient, key: string): Promise<number> {
  const leftMs = await (client.pTTL ?? client.pttl)?.call(client, key)
  if (typeof leftMs === 'number') return leftMs
  throw new TypeError(
    'the former store cannot tell when its sessions expire: pass { all: done => former.all(done), prefix: former.prefix, client }, ' +
      'with a client of node-redis 4 or later, or of ioredis',
  )
}
