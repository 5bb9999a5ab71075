import type { Awareness } from 'y-protocols/awareness'
import type { Presence } from '../client.js'

/** The presence of a tab with a provider. */
export interface Shown {
  clientID: number
  state: Record<string, unknown>
}

/** Yjs's own client ids have 32 bits. */
const clientIDMax = 2 ** 32 - 1

/**
 * Shows the presence of the other tabs in an Awareness. A tab has one state, under the client id that it names. If several tabs
 * name one id, each gets a substitute, so no tab can replace or remove the state of another.
 */
export class Peers {
  #shown = new Map<number, { identity: string; tab: string; text: string }>()
  #lastSubstitute = clientIDMax

  /** `origin` is that of the Awareness's events. */
  constructor(
    private readonly awareness: Awareness,
    private readonly origin: unknown,
  ) {}

  identityOf(clientID: number): string | undefined {
    return this.#shown.get(clientID)?.identity
  }

  show(others: readonly Presence<unknown>[]): void {
    const { awareness } = this,
      valid = others.filter(hasState),
      before = this.#shown
    const claims = new Map([
      [awareness.clientID, 1],
      [awareness.doc.clientID, 1],
    ])
    for (const { value } of valid) claims.set(value.clientID, (claims.get(value.clientID) ?? 0) + 1)
    const substitutes = new Map([...before].filter(([id]) => id > clientIDMax).map(([id, { tab }]) => [tab, id]))

    const added = [],
      updated = []
    this.#shown = new Map()
    for (const {
      identity,
      tab,
      value: { clientID, state },
    } of valid) {
      const id = claims.get(clientID) === 1 ? clientID : (substitutes.get(tab) ?? ++this.#lastSubstitute)
      const text = fingerprint(state),
        former = before.get(id)
      this.#shown.set(id, { identity, tab, text })
      if (former?.text === text && former.tab === tab) continue
      if (former) updated.push(id)
      else added.push(id)
      awareness.states.set(id, state)
      awareness.meta.set(id, { clock: 0, lastUpdated: Infinity }) // a presence ends with its tab, and needs no timeout
    }
    const removed = [...before.keys()].filter(id => !this.#shown.has(id))
    for (const id of removed) {
      awareness.states.delete(id)
      awareness.meta.delete(id)
    }
    if (added.length + updated.length + removed.length === 0) return
    for (const event of ['change', 'update']) awareness.emit(event, [{ added, updated, removed }, this.origin])
  }
}

function hasState(presence: Presence<any>): presence is Presence<Shown> {
  const { clientID, state } = presence.value ?? {}
  return (
    Number.isInteger(clientID) &&
    clientID >= 0 &&
    clientID <= clientIDMax &&
    typeof state === 'object' &&
    state !== null
  )
}

/** Returns a text by which two states can be compared. The state of another client may contain a bigint. */
function fingerprint(state: unknown): string {
  return JSON.stringify(state, (_, part) => (typeof part === 'bigint' ? { bigint: String(part) } : part))
}
