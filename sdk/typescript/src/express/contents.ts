// Converts between a session of express-session and what a login holds.
import type { SessionData } from 'express-session'
import type { LoginContents } from '../backend.js'
import { asBuffer } from '../backend/login-contents.js'
import { defaultTTLSeconds, isIndependent, type LoginStoreOptions } from './options.js'

/** A hundred years. */
const secondsMax = 3_155_760_000

/** A login in JSON. `value` has all fields but the independent ones. */
export interface Contents {
  user: string
  value: string
  fields: Map<string, string>
  ttlMs: number
  deadlineMs: number
}

/** `deadlineMs` is the deadline that the login has already, or 0. */
export function encode(options: LoginStoreOptions, session: SessionData, deadlineMs: number): Contents {
  const main = { ...session }
  const fields = new Map<string, string>()
  for (const name of options.independent ? Object.keys(main) : []) {
    if (!isIndependent(options, name)) continue
    const json = JSON.stringify(Reflect.get(main, name))
    if (json) fields.set(name, json)
    Reflect.deleteProperty(main, name)
  }
  const user = nameOf(options.user(session))
  if (!user && (Reflect.get(session, 'passport')?.user ?? '') !== '')
    throw new TypeError("Passport has logged a user in, but the store's user finds none: read session.passport.user")
  if (fields.size > 0) checkUser(options, main, user)

  // Each request moves `expires`, and may take a millisecond off `originalMaxAge`. Neither must count as a change.
  const cookie = { ...(Reflect.get(session.cookie, 'data') ?? session.cookie), expires: undefined }
  const seconds = typeof cookie.originalMaxAge === 'number' ? Math.ceil(cookie.originalMaxAge / 1000) : null
  cookie.originalMaxAge = seconds && seconds * 1000
  main.cookie = cookie

  const { ttlSeconds = defaultTTLSeconds, lifetimeSeconds } = options
  if (lifetimeSeconds) deadlineMs ||= Date.now() + toMs(lifetimeSeconds)
  if (seconds !== null && seconds <= 0) deadlineMs = 1 // the cookie has expired
  return { user, value: JSON.stringify(main), fields, ttlMs: toMs(seconds ?? ttlSeconds), deadlineMs }
}

export function toJSON({ value, fields }: LoginContents): Pick<Contents, 'value' | 'fields'> {
  const texts = new Map<string, string>()
  for (const [name, bytes] of fields) texts.set(name, asBuffer(bytes).toString())
  return { value: asBuffer(value).toString(), fields: texts }
}

export function decode(contents: Pick<Contents, 'value' | 'fields'>): SessionData {
  const session = merge(contents)
  const { originalMaxAge } = session.cookie
  session.cookie.expires = originalMaxAge === null ? null : new Date(Date.now() + originalMaxAge)
  return session
}

function merge({ value, fields }: Pick<Contents, 'value' | 'fields'>): any {
  const session = JSON.parse(value)
  for (const [name, json] of fields) if (name !== '__proto__') session[name] = JSON.parse(json)
  return session
}

/** Reports whether two logins have equal fields, even if a deploy has changed which of them are independent. */
export function haveSameFields(a: Contents, b: Contents): boolean {
  const names = [...a.fields.keys(), ...b.fields.keys()]
  const mayBeInValue = (name: string) => [a, b].some(({ value }) => value.includes(`${JSON.stringify(name)}:`))
  if (names.some(mayBeInValue)) return toSortedJSON(merge(a)) === toSortedJSON(merge(b))
  return names.every(name => a.fields.get(name) === b.fields.get(name)) && isSame(a.value, b.value)
}

/** Reports whether two values of logins have equal fields. */
export function isSame(a: string, b: string): boolean {
  return a === b || (mayBeReordered(a, b) && toSortedJSON(JSON.parse(a)) === toSortedJSON(JSON.parse(b)))
}

/** Another order of the fields leaves the same characters. So their sum shows nearly all changes, without parsing. */
function mayBeReordered(a: string, b: string): boolean {
  if (a.length !== b.length) return false
  let difference = 0
  for (let i = 0; i < a.length; i++) difference += a.charCodeAt(i) - b.charCodeAt(i)
  return difference === 0
}

/** The order of a session's fields does not matter, but the order within each does. */
function toSortedJSON(session: object): string {
  return JSON.stringify(Object.entries(session).sort(([a], [b]) => (a < b ? -1 : 1)))
}

export function nameOf(user: unknown): string {
  if (typeof (user ?? '') !== 'string' && !Number.isFinite(user))
    throw new TypeError('a user is a string or a number: return one from user, such as session.user?.id?.toString()')
  return String(user ?? '')
}

/** A parallel request could change an independent field, and so the user, without the cluster's knowledge. */
function checkUser(options: LoginStoreOptions, main: SessionData, user: string): void {
  let cause: unknown
  try {
    if (nameOf(options.user(main)) === user) return
  } catch (error) {
    cause = error
  }
  throw new TypeError('the user depends on an independent field: remove that field from independent', { cause })
}

function toMs(seconds: number): number {
  return Math.ceil(Math.min(Math.max(seconds, 1), secondsMax) * 1000)
}
