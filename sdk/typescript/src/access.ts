// Lets a session that keeps a user's request for later find out whether the user's access has ended meanwhile.
import type { Channel } from './collections.js'

/**
 * An opaque record of a user's expulsions and revocations up to some moment. A node compares it with the current ones;
 * see docs/reference/app-protocol.md.
 */
export interface AccessMark {
  expulsions: string
  revoked: string
}

/** The property of a transaction that holds its Channel, through which it reads from the node. */
export const channelKey = Symbol('channel')

function read(tx: object, user: string, since?: AccessMark) {
  const channel = (tx as { [channelKey]: Channel })[channelKey]
  return channel.read({ state: true, access: { user, since } }, page => page)
}

/** Records the user's expulsions and revocations so far. Pass the result to `hasLostAccess` later. */
export async function markAccess(tx: object, user: string): Promise<AccessMark> {
  return (await read(tx, user)).access!
}

/** Reports whether the user was revoked, or expelled by an earlier handler, since the mark was taken. */
export async function hasLostAccess(tx: object, user: string, since: AccessMark): Promise<boolean> {
  return (await read(tx, user, since)).ended ?? false
}
