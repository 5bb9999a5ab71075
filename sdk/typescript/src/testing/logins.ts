import { Cancellation } from '../cancellation.js'
import { BatonError } from '../client.js'
import type { SessionType } from '../define.js'
import type { Fetch } from '../edits.js'
import { type Claims, type Permission, runLogin } from '../login.js'
import type { RunMessage } from '../protocol.js'
import { TestItems } from './items.js'
import { type StoredSession, toClientError } from './stored.js'

/** Resolves to the permission that `authorize` gives a user. */
export async function authorize(session: StoredSession, user: string, claims: Claims = {}): Promise<Permission> {
  await session.migrate()
  const { type, id, opener, state, items } = session
  const { permission } = await ask(
    type,
    { kind: 'authorize', session: id, identity: user, claims: JSON.stringify(claims), opener, state },
    items,
  )
  if (!permission) throw new BatonError('permission_denied', `authorize gives ${user} no permission for ${id}`)
  return permission
}

/** Rejects unless `authorizeOpen` lets a user open a session. */
export async function authorizeOpen(type: SessionType, id: string, user: string, claims: Claims = {}): Promise<void> {
  const reply = await ask(
    type,
    { kind: 'authorize_open', session: id, identity: user, claims: JSON.stringify(claims) },
    new TestItems(),
  )
  if (Object.keys(reply).length === 0)
    throw new BatonError('unknown_session', `authorizeOpen does not let ${user} open ${id}`)
}

async function ask(
  type: SessionType,
  run: Pick<RunMessage, 'kind' | 'session' | 'identity' | 'claims' | 'opener' | 'state'>,
  items: TestItems,
): Promise<{ permission?: Permission }> {
  if (!run.identity) throw new TypeError('a login needs the name of a user')
  const fetch: Fetch = async selection => items.read(selection)
  try {
    return (
      (await runLogin(type, { ...run, type: 'run', id: 0, name: run.kind, version: '' }, new Cancellation(), fetch)) ??
      {}
    )
  } catch (thrown) {
    throw toClientError(thrown)
  }
}
