import type { Member, Recipient } from './context.js'
import { InvalidValueError } from './refusals.js'

// The format of member ids: an anonymous member has the id of its browser tab, which begins with ~. A logged-in
// member's id is the user name. If that name begins with ~, another ~ is put in front, so that the two kinds never
// collide.

export function memberOf(id: string): Member {
  return { id, identity: id.startsWith('~~') ? id.slice(1) : id.startsWith('~') ? '' : id }
}

/**
 * Returns the id of a recipient's member or tab. Throws a TypeError for an invalid recipient, so that a private message
 * never goes to all members by mistake.
 */
export function recipientId(recipient: Recipient): string {
  const id =
    typeof recipient === 'string'
      ? recipient
      : 'id' in Object(recipient)
        ? (recipient as Member).id
        : (recipient as { tab: string } | undefined)?.tab
  if (typeof id !== 'string' || id === '')
    throw new InvalidValueError(
      `invalid recipient ${JSON.stringify(recipient)}: pass a member, { tab }, or the id of either`,
      'invalid recipient: pass a member, { tab }, or the id of either',
    )
  return id
}
