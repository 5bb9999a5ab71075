// Runs the hooks `authorize` and `authorizeOpen`, which decide whether a user may use or create a session.
import type { State } from './cache.js'
import type { Cancellation } from './cancellation.js'
import { parseExactly } from './client/integers.js'
import { addCollections } from './collections.js'
import type { SessionType } from './define.js'
import { Edits, type Fetch } from './edits.js'
import type { AccessRequest } from './authorize.js'
import type { RunMessage } from './protocol.js'
import { Draft } from './state.js'

export function isAuthorization(run: RunMessage): boolean {
  return run.kind === 'authorize' || run.kind === 'authorize_open'
}

/**
 * Runs `authorize` or `authorizeOpen`, and resolves to the reply for the node. Resolves to undefined if the hook has
 * read `state` but `stored` is missing. The node then sends the run again, with the state.
 */
export async function runAuthorization(
  type: SessionType,
  run: RunMessage,
  stored: State | undefined,
  cancellation: Cancellation,
  fetch: Fetch,
): Promise<object | undefined> {
  const applicant = {
    id: run.session,
    user: run.identity!,
    claims: parseExactly(run.claims ?? '{}'),
    signal: cancellation.signal,
  }
  if (run.kind === 'authorize_open') return openReply(type, await type.authorization.authorizeOpen?.(applicant))

  let state: object | undefined,
    lacksState = false
  const reads = new Edits(fetch),
    draft = stored && new Draft(stored),
    request = {
      ...applicant,
      opener: run.opener ?? '',
      get state() {
        if ((lacksState ||= !draft)) throw new Error('authorize runs again with the state')
        return (state ??= type.shape.createObject(draft!))
      },
    }
  addCollections(request, type.collections, {
    edit() {
      throw new TypeError('authorize cannot change the session')
    },
    read: (selection, convert) => reads.read(selection, convert),
  })
  try {
    const permission = await type.authorization.authorize?.(request as AccessRequest<any, any>)
    return lacksState ? undefined : { ...permissionReply(permission), fields: draft?.usedKeys() }
  } catch (thrown) {
    if (!lacksState) throw thrown
  } finally {
    reads.end()
  }
}

function permissionReply(permission: unknown): object {
  if (!permission) return {}
  if (permission === 'listen' || permission === 'call' || permission === 'close') return { permission }
  throw new TypeError(`authorize must return 'listen', 'call', 'close' or false, not ${JSON.stringify(permission)}`)
}

function openReply({ ttlSeconds }: SessionType, answer: unknown): object {
  if (!answer) return {}
  if (answer === true) return ttlSeconds === 'never' ? { forever: true } : { ttl_ms: ttlSeconds * 1000 }
  throw new TypeError(`authorizeOpen must return true or false, not ${JSON.stringify(answer)}: the type has ttlSeconds`)
}
