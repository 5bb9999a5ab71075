// The requests with which a site's logins move in from a former store, and back.
import { BatonError } from '../client.js'
import { checkUnicode, decodeContents, encodeFields, type LoginContents, toBase64 } from './login-contents.js'

/** A live login of a site's former store. */
export interface ImportedLogin extends LoginContents {
  cookie: string
  /** `user`, `ttlMs` and `deadlineMs` are as in a save. */
  user: string
  ttlMs: number
  deadlineMs: number
  /** What remains of the idle timeout, or 0 for all of it. */
  ttlLeftMs: number
}

export interface ImportOptions {
  /**
   * Says that the former store still serves. The site then serves nothing from Baton until an import without `live` has
   * succeeded, because it would undo the logouts in between.
   */
  live?: boolean
  /** Gets the number of logins so far, after each group. */
  progress?(count: number): void
  /** Gets each login that is too large or malformed. Unless it throws, the import goes on without that login. */
  onRefusal?(login: ImportedLogin, error: unknown): void
}

/** A login that lives on under the cookie that a former store has. */
export interface MatchedLogin extends LoginContents {
  user: string
  /** How long the login lasts without a use. It is never 0. */
  leftMs: number
}

export interface Matches {
  /** The cluster's id. */
  cluster: string
  /** When the site's last import began, or when it was reset. */
  imported: Date
  /** The number of all logins of the site that have a user. */
  users: number
  /** Has an element for each cookie, which is undefined if the cookie is dead. */
  logins: (MatchedLogin | undefined)[]
}

type Send = (body: object) => Promise<any>

/** A request has at most so many logins, and more bytes only if it has one login. */
const loginsMax = 256
const bytesMax = 256 << 10
const tagBytes = 16

export async function importLogins(
  sendStep: Send,
  logins: AsyncIterable<ImportedLogin> | Iterable<ImportedLogin>,
  { live, progress, onRefusal = throwRefusal }: ImportOptions,
): Promise<number> {
  const { run, confirms } = await sendStep({})
  if (live && !confirms) throw new Error('a live import needs a cluster whose upgrade to 0.8 is finalized')
  const send: Send = step => sendStep({ run, live: live || undefined, ...step })
  let count = 0

  const describe = (login: ImportedLogin) => ({
    cookie_sha256: hashOf(login.cookie),
    tag: confirms && tagOf(login),
    ttl_ms: login.ttlMs,
    ttl_left_ms: login.ttlLeftMs,
    deadline_ms: login.deadlineMs,
  })

  /** Halves a list that is too large or is refused, and so finds each login that is the cause. */
  async function store(list: ImportedLogin[]): Promise<void> {
    const [first, second] = list
    if (!first) return
    try {
      if (!second || list.reduce((bytes, login) => bytes + sizeOf(login), 0) <= bytesMax)
        return await send({ logins: list.map(login => ({ ...describe(login), ...encodeContents(login) })) })
    } catch (error) {
      if (!isRefusal(error)) throw error
      if (!second) {
        count--
        return onRefusal(first, error)
      }
    }
    await store(list.slice(0, list.length >> 1))
    await store(list.slice(list.length >> 1))
  }

  async function add(group: ImportedLogin[]): Promise<void> {
    count += group.length
    const reply = confirms && (await send({ confirm: group.map(describe) }))
    await store(reply ? (reply.send ?? []).map((index: number) => group[index]) : group)
    progress?.(count)
  }

  const group: ImportedLogin[] = []
  for await (const login of logins) if (group.push(login) === loginsMax) await add(group.splice(0))
  if (group.length > 0) await add(group)
  if (count === 0) throw new Error('the former store has no live logins: check its address and its prefix')
  let after: string | undefined
  do {
    after = (await send({ finish: true, after })).next
  } while (after)
  return count
}

export async function matchLogins(send: Send, cookies: readonly string[]): Promise<Matches> {
  const logins: Matches['logins'] = []
  for (;;) {
    const page = await send({ hashes: cookies.slice(logins.length, logins.length + loginsMax).map(hashOf) })
    for (const login of page.logins)
      logins.push(login ? { user: login.user ?? '', leftMs: login.left_ms, ...decodeContents(login) } : undefined)
    if (logins.length >= cookies.length)
      return { cluster: page.cluster, imported: new Date(page.imported_ms), users: page.count, logins }
  }
}

/** A name that is not valid Unicode causes a TypeError. */
function isRefusal(error: unknown): boolean {
  return error instanceof BatonError
    ? ['bad_request', 'request_too_large'].includes(error.code)
    : error instanceof TypeError
}

function throwRefusal(_: ImportedLogin, error: unknown): never {
  throw error
}

function encodeContents({ user, value, fields }: ImportedLogin): object {
  return { user: checkUnicode(user), value: toBase64(value), fields: encodeFields(fields) }
}

function sizeOf({ user, value, fields }: ImportedLogin): number {
  return [...fields].reduce((bytes, [name, field]) => bytes + name.length + field.length, user.length + value.length)
}

/** node:crypto is loaded only here, because it slows the start of each back end. */
function newHash() {
  return process.getBuiltinModule('node:crypto').createHash('sha256')
}

function hashOf(cookie: string): string {
  return newHash().update(cookie).digest('base64')
}

function tagOf({ user, value, fields }: ImportedLogin): string {
  const hash = newHash().update(JSON.stringify([user, ...[...fields].map(([name, field]) => [name, field.length])]))
  for (const bytes of [...fields.values(), value]) hash.update(bytes)
  return hash.digest().toString('base64', 0, tagBytes)
}
