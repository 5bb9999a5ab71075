// Copies the live logins of a site's former store.
import type { SessionData } from 'express-session'
import type { ImportedLogin, Logins } from '../backend.js'
import { encode, nameOf } from './contents.js'
import { defaultTTLSeconds, type LoginStoreOptions } from './options.js'
import { findTimeLeft, listGroups, type MoveOptions, printProgress, skipError, type Source } from './source.js'

export interface ImportOptions extends MoveOptions {
  /**
   * Says that the former store still serves. After such an import the site serves nothing from Baton, until an import
   * without `live` has succeeded.
   */
  live?: boolean
  /**
   * Gets an error for each login that cannot be copied, and whose user must log in again. Without it, the import fails with
   * the first such error.
   */
  onSkip?(error: Error): void
}

export function importFrom(
  source: Source,
  logins: Logins,
  options: LoginStoreOptions,
  { live, progress = printProgress(), onSkip = throwSkip }: ImportOptions,
): Promise<number> {
  async function* read(): AsyncIterable<ImportedLogin> {
    for await (const group of listGroups(source)) {
      const timesLeft = await Promise.all(
        group.map(([id, session]) => (session && !(session instanceof Error) ? findTimeLeft(source, id, session) : 0)),
      )
      for (const [index, [cookie, session]] of group.entries()) {
        const ttlLeftMs = timesLeft[index]
        if (ttlLeftMs === undefined) continue
        checkTTL(source, options, session)
        try {
          yield { ...convert(options, session), cookie, ttlLeftMs }
        } catch (error) {
          onSkip(skipError(cookie, findUser(options, session) ?? '', error))
        }
      }
    }
  }
  return logins.import(read(), {
    live,
    progress,
    onRefusal: ({ cookie, user }, error) => onSkip(skipError(cookie, user, error)),
  })
}

/** Refuses to replace the former store's own idle timeout by the default. */
function checkTTL({ ttl }: Source, { ttlSeconds }: LoginStoreOptions, session: SessionData | Error): void {
  if (ttlSeconds || typeof ttl !== 'number' || ttl === defaultTTLSeconds || session instanceof Error) return
  if (session?.cookie && !session.cookie.expires)
    throw new TypeError(`the former store keeps sessions for ${ttl} seconds: set ttlSeconds: ${ttl} in Baton's store`)
}

/** Returns undefined if the session is so odd that it has no user, and is not anonymous either. */
export function findUser(options: LoginStoreOptions, session: SessionData | Error): string | undefined {
  try {
    return session instanceof Error ? undefined : nameOf(options.user(session))
  } catch {
    return undefined
  }
}

function convert(
  options: LoginStoreOptions,
  session: SessionData | Error,
): Omit<ImportedLogin, 'cookie' | 'ttlLeftMs'> {
  if (session instanceof Error) throw session
  if (!session?.cookie) throw new TypeError('it has no field cookie')
  for (const [name, value] of Object.entries(session))
    if (name !== 'cookie' && !isJSON(value)) throw new TypeError(`JSON would change its field ${JSON.stringify(name)}`)
  const { value, fields, ...rest } = encode(options, session, 0)
  const encodedFields = new Map([...fields].map(([name, json]) => [name, Buffer.from(json)]))
  return { ...rest, value: Buffer.from(value), fields: encodedFields }
}

/** A former store with another serializer may have kept a Date, a Set or an instance of a class. */
function isJSON(value: unknown): boolean {
  if (typeof value === 'number') return Number.isFinite(value)
  if (typeof value !== 'object' || value === null) return typeof value !== 'bigint'
  const isPlain = [Object.prototype, Array.prototype, null].includes(Object.getPrototypeOf(value))
  return isPlain && Object.values(value).every(isJSON)
}

function throwSkip(error: Error): never {
  error.message += '. To leave such logins out, pass onSkip'
  throw error
}
