// Brings a site's former store up to date, so that the site can go back to it.
import type { SessionData } from 'express-session'
import type { Logins, MatchedLogin } from '../backend.js'
import { decode, toJSON } from './contents.js'
import { findUser } from './import.js'
import { defaultTTLSeconds, type LoginStoreOptions } from './options.js'
import {
  destroySession,
  type Entry,
  findTimeLeft,
  listGroups,
  type MoveOptions,
  printProgress,
  setSession,
  type Source,
} from './source.js'

export interface MoveBackOptions extends MoveOptions {
  /** Changes the former store. Without it, `moveBack` only counts. */
  apply?: boolean
  /**
   * Returns whether a session is this site's, if another site shares the former store. The others are left alone. Without it,
   * `moveBack` refuses a former store that has been in use since the import.
   */
  owns?(id: string, session: SessionData): boolean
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

type Visit = (entry: Entry, login: MatchedLogin | undefined, imported: Date) => unknown

/** Covers expiries in whole seconds, and small differences between clocks. */
const slackMs = 2000

export async function moveBack(
  source: Source,
  logins: Logins,
  options: LoginStoreOptions,
  { apply, owns, progress = printProgress() }: MoveBackOptions,
): Promise<MoveBackReport> {
  /** A stored cookie never gets another user, because the former store may have had a logout since the import. */
  const livesOn = ([, session]: Entry, login?: MatchedLogin) => login && login.user === findUser(options, session)

  /** Calls `visit` for each session of the former store, with its login if that is to be kept. */
  async function walk(visit: Visit): Promise<MoveBackReport> {
    const report = { cluster: '', site: options.site, imported: new Date(0), kept: 0, deleted: 0, lost: 0 }
    let keptUsers = 0
    for await (const listed of listGroups(source)) {
      const group = listed.filter(([id, session]) => !owns || (!(session instanceof Error) && owns(id, session)))
      const { cluster, imported, users, logins: matched } = await logins.match(group.map(([id]) => id))
      const kept = group.map((entry, index) => (livesOn(entry, matched[index]) ? matched[index] : undefined))
      await Promise.all(group.map(async (entry, index) => visit(entry, kept[index], imported)))
      for (const login of kept) report[login ? 'kept' : 'deleted']++
      keptUsers += kept.filter(login => login?.user).length
      Object.assign(report, { cluster, imported, lost: Math.max(users - keptUsers, 0) })
      progress(report.kept + report.deleted)
    }
    return report
  }

  const counted = await walk(async (entry, login, imported) => {
    if (!owns && (await isUsedSince(imported, source, options, entry, login)))
      throw new Error(
        'the former store has been in use since the import: if another site shares it, pass owns to say which sessions are ' +
          'yours; otherwise stop all web servers, and pass owns: () => true',
      )
  })
  if (counted.kept === 0)
    throw new Error(
      "no login of the former store lives on in Baton: check the site, the cluster, and the store's address and prefix. " +
        'If they are right, clearFormer lets all users log in again',
    )
  if (!apply) return counted

  const deleted = new Set<string>()
  const report = await walk(([id], login) => {
    if (login) return setSession(source, id, decode(toJSON(login)), login.leftMs)
    deleted.add(id)
    return destroySession(source, id)
  })
  // This finds a store that ignores errors, and the logouts at a web server that has not stopped in time.
  await walk(([id], login) => {
    if (deleted.has(id))
      throw new Error('the former store still has a login that was deleted: stop all web servers, and repeat the call')
    return login ?? destroySession(source, id)
  })
  await logins.leave()
  return report
}

/**
 * Deletes all sessions of a former store, and returns their number. Use it before your site goes back to that store without
 * `moveBack`. It needs no cluster.
 */
export async function clearFormer(source: Source): Promise<number> {
  let count = 0
  for await (const group of listGroups(source))
    count += (await Promise.all(group.map(([id]) => destroySession(source, id)))).length
  return count
}

/**
 * Tells from its expiry whether a session was saved or touched after a time. An earlier `moveBack` does not count, because it
 * has left the expiry of Baton's login.
 */
async function isUsedSince(
  time: Date,
  source: Source,
  { ttlSeconds = defaultTTLSeconds }: LoginStoreOptions,
  [id, session]: Entry,
  login?: MatchedLogin,
): Promise<boolean> {
  if (!session || session instanceof Error) return false
  const leftMs = (await findTimeLeft(source, id, session)) ?? 0
  const ttlMs = session.cookie?.originalMaxAge ?? 1000 * (typeof source.ttl === 'number' ? source.ttl : ttlSeconds)
  const idleMs = ttlMs - leftMs
  return leftMs > (login?.leftMs ?? 0) + slackMs && idleMs > -slackMs && idleMs < Date.now() - time.getTime() - slackMs
}
