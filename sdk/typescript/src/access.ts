// Lets a session that keeps a user's request for later find out whether the user's access has ended meanwhile.
import type { Channel } from './collections.js'

/** The measures against a user up to some moment. Only a node compares them; see docs/reference/app-protocol.md. */
export interface AccessMark {
  expulsions: string
  revoked: string
}

/** The key under which a transaction has its way to the node. */
export const channelKey = Symbol('channel')

function read(tx: object, user: string, since?: AccessMark) {
  const channel = (tx as { [channelKey]: Channel })[channelKey]
  return channel.read({ state: true, access: { user, since } }, page => page)
}

/** Resolves to a mark for `hasLostAccess`. */
export async function markAccess(tx: object, user: string): Promise<AccessMark> {
  return (await read(tx, user)).access!
}

/** Reports whether the user was revoked, or expelled by an earlier handler, since the mark was taken. */
export async function hasLostAccess(tx: object, user: string, since: AccessMark): Promise<boolean> {
  return (await read(tx, user, since)).ended ?? false
}
