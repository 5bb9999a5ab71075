import type { SessionData } from 'express-session'
import type { BackEnd } from '../backend.js'

export interface LoginStoreOptions {
  /** The site's name, such as `shop`: 1 to 63 of a-z, 0-9, `.`, `_` and `-`. Sites do not share logins or users. */
  site: string
  /** Returns the user who is logged in, or nothing. */
  user(session: SessionData): string | number | null | undefined
  /**
   * Top-level fields that are stored one by one, so that parallel requests keep each other's changes of them. An entry
   * is a name, or a prefix followed by `*`. List no field that must match another, such as an address and its code.
   */
  independent?: readonly string[]
  /** The default is `backEnd()`, which reads BATON_NODES and BATON_TOKEN. */
  client?: BackEnd
  /** How long a login lasts after its last request if its cookie has no `maxAge`. The default is a day. */
  ttlSeconds?: number
  /** How long a login lasts at most after it has begun or was regenerated, even in use. By default there is no limit. */
  lifetimeSeconds?: number
}

export const defaultTTLSeconds = 86_400

const names = ['site', 'user', 'independent', 'client', 'ttlSeconds', 'lifetimeSeconds']

/** Throws a TypeError that says what to write. The client checks the site's name. */
export function checkOptions(options: LoginStoreOptions): void {
  const { user, independent = [], client } = options ?? {}
  if (typeof user !== 'function') throw new TypeError('set user to a function such as session => session.userId')
  const unknown = Object.keys(options).find(name => !names.includes(name))
  if (unknown === 'secret')
    throw new TypeError('remove secret from the options of the store: only middleware takes one')
  if (unknown === 'prefix') throw new TypeError("replace prefix by the site's name, such as site: 'shop'")
  if (unknown) throw new TypeError(`remove ${unknown}: the store's options are ${names.join(', ')}`)
  if (!Array.isArray(independent) || !independent.every(entry => typeof entry === 'string' && /^[^*]+\*?$/.test(entry)))
    throw new TypeError("set independent to a list of names and prefixes, such as ['theme', 'tab:*']")
  if (isIndependent(options, 'cookie')) throw new TypeError('remove the entry of independent that matches cookie')
  if (client !== undefined && typeof client?.logins !== 'function')
    throw new TypeError('set client to the result of backEnd of baton-sdk/backend')
  for (const name of ['ttlSeconds', 'lifetimeSeconds'] as const) {
    const seconds = options[name]
    if (seconds !== undefined && !(Number.isFinite(seconds) && seconds > 0))
      throw new TypeError(`set ${name} to a number of seconds above 0, or leave it out`)
  }
}

export function isIndependent({ independent = [] }: LoginStoreOptions, name: string): boolean {
  return independent.some(entry => (entry.endsWith('*') ? name.startsWith(entry.slice(0, -1)) : name === entry))
}
