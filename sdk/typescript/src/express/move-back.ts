// Brings a site's former store up to date, so that the site can go back to it.
import type { SessionData } from 'express-session'
import type { Logins, MatchedLogin } from '../backend.js'
import { decode, toJSON } from './contents.js'
import { findUser } from './import.js'
import type { LoginStoreOptions } from './options.js'
import {
  destroySession,
  type Entry,
  listGroups,
  type MoveOptions,
  printProgress,
  setSession,
  shorten,
  type Source,
} from './source.js'

/** Says which sessions of a former store are your site's. To change that store, pass `exclusive` or `owns`. */
export interface Scope {
  /** States that no other site uses the store's prefix or table. */
  exclusive?: boolean
  /** Returns whether a session is this site's. The others are left alone. */
  owns?(id: string, session: SessionData): boolean
  /**
   * Leaves alone the entries that cannot be parsed, which otherwise fail the call. Pass it only if your site cannot parse them
   * either.
   */
  skipUnreadable?: boolean
}

export interface MoveBackOptions extends MoveOptions, Scope {
  /** Changes the former store, and needs `batonIsCurrent`, and `exclusive` or `owns`. Without it, `moveBack` only counts. */
  apply?: boolean
  /** States that only Baton has served your real users since the import, which Baton cannot tell from a rehearsal. */
  batonIsCurrent?: boolean
}

export interface MoveBackReport {
  /** `cluster`, `site` and `imported`, which is the time of the site's last import, show whether this is the right site. */
  cluster: string
  site: string
  imported: Date
  /** `kept` and `deleted` count the logins of the former store. `lost` counts the users' logins that only Baton has. */
  kept: number
  deleted: number
  lost: number
}

type Visit = (id: string, login: MatchedLogin | undefined) => unknown

export async function moveBack(
  source: Source,
  logins: Logins,
  options: LoginStoreOptions,
  { apply, batonIsCurrent, progress = printProgress(), ...scope }: MoveBackOptions,
): Promise<MoveBackReport> {
  if (apply && batonIsCurrent !== true)
    throw new TypeError(
      'has only Baton served your real users since the import? If so, pass batonIsCurrent: true. Otherwise, as after a ' +
        'rehearsal, moving back would overwrite newer data: see docs/guides/move-logins.md#start-over',
    )
  if (apply) checkScope(scope)
  /** A stored cookie never gets another user, because the former store may have had a logout since the import. */
  const livesOn = ([, session]: Entry, login?: MatchedLogin) => login && login.user === findUser(options, session)

  /** Calls `visit` for each session of the former store, with its login if that is to be kept. */
  async function walk(visit?: Visit): Promise<MoveBackReport> {
    const report = { cluster: '', site: options.site, imported: new Date(0), kept: 0, deleted: 0, lost: 0 }
    let keptUsers = 0
    for await (const group of listOwn(source, scope)) {
      const { cluster, imported, users, logins: matched } = await logins.match(group.map(([id]) => id))
      const kept = group.map((entry, index) => (livesOn(entry, matched[index]) ? matched[index] : undefined))
      await Promise.all(group.map(async ([id], index) => visit?.(id, kept[index])))
      for (const login of kept) report[login ? 'kept' : 'deleted']++
      keptUsers += kept.filter(login => login?.user).length
      Object.assign(report, { cluster, imported, lost: Math.max(users - keptUsers, 0) })
      progress(report.kept + report.deleted)
    }
    return report
  }

  const counted = await walk()
  if (counted.kept === 0)
    throw new Error(
      "no login of the former store lives on in Baton: check the site, the cluster, and the store's address and prefix. " +
        'If they are right, see docs/guides/move-logins.md#start-over',
    )
  if (!apply) return counted

  const deleted = new Set<string>()
  const report = await walk((id, login) => {
    if (login) return setSession(source, id, decode(toJSON(login)), login.leftMs)
    deleted.add(id)
    return destroySession(source, id)
  })
  // This finds a store that ignores errors, and the logouts at a web server that has not stopped in time.
  await walk((id, login) => {
    if (deleted.has(id))
      throw new Error('the former store still has a login that was deleted: stop all web servers, and repeat the call')
    return login ?? destroySession(source, id)
  })
  await logins.leave()
  return report
}

/**
 * Deletes your site's sessions from a former store, and returns their number. Use it before your site goes back to that store
 * without `moveBack`. It needs no cluster, so the logins in Baton stay: end them with `baton logins reset`. It fails if it finds
 * no session.
 */
export async function clearFormer(source: Source, scope: Scope = {}): Promise<number> {
  checkScope(scope)
  let count = 0
  for await (const group of listOwn(source, scope))
    count += (await Promise.all(group.map(([id]) => destroySession(source, id)))).length
  if (count > 0) return count
  throw new Error(
    'the former store has no session of your site: check its address and prefix, owns, and the serializer. ' +
      'If they are right, nothing is left to clear',
  )
}

function checkScope({ exclusive, owns }: Scope): void {
  if (exclusive !== true && !owns)
    throw new TypeError(
      "does another site share the former store's prefix or table? If not, pass exclusive: true. Otherwise pass owns, " +
        'or else its sessions would be overwritten or deleted',
    )
}

/** Omits the other data under the store's prefix. express-session takes nothing without a cookie for a session. */
async function* listOwn(source: Source, { owns, skipUnreadable }: Scope): AsyncIterable<Entry[]> {
  function isOwn([id, session]: Entry): boolean {
    if (!(session instanceof Error)) return Boolean(session?.cookie && (!owns || owns(id, session)))
    if (skipUnreadable === true) return false
    throw new Error(
      `cannot parse the entry ${shorten(id)} of the former store: ${session.message}. Use your site's serializer. ` +
        'If your site cannot parse that entry either, pass skipUnreadable: true',
    )
  }
  for await (const group of listGroups(source)) yield group.filter(isOwn)
}
