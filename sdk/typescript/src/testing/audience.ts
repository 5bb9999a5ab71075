import { randomBytes } from 'node:crypto'
import type { Caller } from '../context.js'
import type { Claims, Permission } from '../login.js'

/** A client of a session, with what it has received. */
export interface Attached extends Caller {
  permission: Permission
  /** The claims of a client that has come by a login. */
  readonly login: Claims | undefined
  readonly pushes: { topic: string; value: any }[]
  /** `from` is present if the node has relayed the signal. */
  readonly signals: { name: string; value: any; from?: Caller }[]
}

/** The clients that are attached to a session. Those that only listen are no members. */
export class Audience {
  readonly #all = new Set<Attached>()

  get all(): Attached[] {
    return [...this.#all]
  }

  /** The tabs of the members. */
  get callers(): Caller[] {
    return this.all.filter(client => client.permission !== 'listen').map(callerOf)
  }

  /** The ids of the members, sorted. */
  get members(): string[] {
    return [...new Set(this.callers.map(caller => caller.id))].sort()
  }

  attach(identity: string, permission: Permission, login?: Claims): Attached {
    const tab = `~${randomBytes(12).toString('hex')}`,
      id = identity.startsWith('~') ? `~${identity}` : identity || tab
    const client: Attached = { id, identity, tab, permission, login, pushes: [], signals: [] }
    this.#all.add(client)
    return client
  }

  detach(client: Attached): void {
    this.#all.delete(client)
  }

  has(client: Attached): boolean {
    return this.#all.has(client)
  }

  /** Returns the clients of a member or a tab, or all for undefined. */
  of(recipient: string | undefined): Attached[] {
    return this.all.filter(({ id, tab }) => recipient === undefined || recipient === id || recipient === tab)
  }
}

export function callerOf({ id, identity, tab }: Caller): Caller {
  return { id, identity, tab }
}
