// Lets a session that keeps a user's request for later find out whether the user's access has ended meanwhile.
import type { Channel } from './collections.js'

/**
 * An opaque record of the times that a user has lost access, through `tx.expel` or a revocation, up to some moment. A
 * node compares the record with the current one to detect a later loss of access; see sdk/PROTOCOL.md.
 */
export interface AccessMark {
  expulsions: string
  revoked: string
}

/**
 * The key of the property of `tx` that holds its Channel, the object through which a handler reads data from the node.
 */
export const channelKey = Symbol('channel')

function read(tx: object, user: string, since?: AccessMark) {
  const channel = (tx as { [channelKey]: Channel })[channelKey]
  return channel.read({ state: true, access: { user, since } }, page => page)
}

/**
 * Takes a snapshot of the user's access to the session. Pass the result to `hasLostAccess` later, to find out whether
 * the user was expelled or revoked in between.
 */
export async function markAccess(tx: object, user: string): Promise<AccessMark> {
  return (await read(tx, user)).access!
}

/** Reports whether the user was revoked, or expelled by an earlier handler, after `markAccess` returned `since`. */
export async function hasLostAccess(tx: object, user: string, since: AccessMark): Promise<boolean> {
  return (await read(tx, user, since)).ended ?? false
}
