import type { Awareness } from 'y-protocols/awareness'
import type { Presence } from '../client.js'

/** The presence value that a provider publishes for its tab: the Yjs client id and the awareness state. */
export interface Shown {
  clientID: number
  state: Record<string, unknown>
}

/** The largest client id that Yjs generates. Tabs that claim the same client id are shown under substitute ids above this value. */
const clientIDMax = 2 ** 32 - 1

/**
 * Copies the presence of the other tabs into an Awareness. Each tab has one state, under the client id that the tab
 * claims. If several tabs claim the same id, each gets a substitute id, so that no tab can replace or remove another's
 * state.
 */
export class Peers {
  #shown = new Map<number, { identity: string; tab: string; text: string }>()
  #lastSubstitute = clientIDMax

  /** `origin` is passed to the listeners of `awareness` with each event that this class emits. */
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
      // Infinity disables the Awareness's timeout. Baton removes a tab's presence when the tab leaves.
      awareness.meta.set(id, { clock: 0, lastUpdated: Infinity })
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

/**
 * Serializes an awareness state, so that changes can be detected by comparing strings. Handles bigints, which another
 * client's state may contain, and at which plain JSON.stringify throws.
 */
function fingerprint(state: unknown): string {
  return JSON.stringify(state, (_, part) => (typeof part === 'bigint' ? { bigint: String(part) } : part))
}
