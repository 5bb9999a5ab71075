import * as Y from 'yjs'
import type { DeleteSet } from './encoding.js'

/** How many delete sets may accumulate before they are merged into one. */
const deleteSetsMax = 200

/** Tracks the insertions and deletions that a page has received from its session, and so knows to be stored. */
export class Delivered {
  readonly #clocks = new Map<number, number>()
  #deleteSets: DeleteSet[] = []

  add({ structs, ds }: ReturnType<typeof Y.decodeUpdate>): void {
    for (const struct of structs) {
      if (struct instanceof Y.Skip) continue
      const { client, clock } = struct.id
      this.#clocks.set(client, Math.max(clock + struct.length, this.clockOf(client)))
      if (!(struct instanceof Y.GC)) continue
      if (!ds.clients.has(client)) ds.clients.set(client, [])
      ds.clients.get(client)!.push({ clock, len: struct.length })
    }
    if (ds.clients.size > 0) this.#deleteSets.push(ds)
    if (this.#deleteSets.length > deleteSetsMax) this.#mergeDeleteSets()
  }

  clockOf(client: number): number {
    return this.#clocks.get(client) ?? 0
  }

  /** Reports whether all insertions and deletions in `update` are known to be stored in the session. */
  has(update: Uint8Array): boolean {
    const { structs, ds } = Y.decodeUpdate(update)
    if (structs.some(({ id, length }) => id.clock + length > this.clockOf(id.client))) return false
    const deleted = this.#mergeDeleteSets()
    return [...Y.mergeDeleteSets([ds]).clients].every(([client, ranges]) =>
      covers(deleted.clients.get(client) ?? [], ranges),
    )
  }

  /** Returns `update` without the insertions that are known to be stored in the session. */
  subtractFrom(update: Uint8Array): Uint8Array {
    return Y.diffUpdate(update, Y.encodeStateVector(this.#clocks))
  }

  #mergeDeleteSets(): DeleteSet {
    const merged = Y.mergeDeleteSets(this.#deleteSets)
    this.#deleteSets = [merged]
    return merged
  }
}

interface Range {
  clock: number
  len: number
}

/** Reports whether each range of `inner` lies within a range of `outer`. Both lists must be sorted and merged. */
function covers(outer: readonly Range[], inner: readonly Range[]): boolean {
  let at = 0
  return inner.every(({ clock, len }) => {
    while (at < outer.length && outer[at]!.clock + outer[at]!.len < clock + len) at++
    return at < outer.length && outer[at]!.clock <= clock
  })
}
