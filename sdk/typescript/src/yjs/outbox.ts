import * as Y from 'yjs'

/** More updates are encoded again as one, because merging them takes quadratic time. */
const updatesMax = 200

/** Holds the changes of a page's document until they are saved. Changes are numbered from 1. */
export class Outbox {
  /** `number` is that of the last change in the update. */
  #entries: { update: Uint8Array; number: number }[] = []
  #last = 0
  #waiters: { number: number; resolve(): void; reject(error: unknown): void }[] = []

  constructor(private readonly doc: Y.Doc) {}

  get isEmpty(): boolean { return this.#entries.length === 0 }

  add(update: Uint8Array): void {
    if (this.#entries.push({ update, number: ++this.#last }) > updatesMax) this.condense()
  }

  /** Returns all changes as one update. They stay until `confirm` gets the number. */
  peek(): { update: Uint8Array; number: number } {
    return { update: Y.mergeUpdates(this.#entries.map(entry => entry.update)), number: this.#last }
  }

  confirm(number: number): void {
    this.#entries = this.#entries.filter(entry => entry.number > number)
    for (const waiter of this.#waiters) if (waiter.number <= number) waiter.resolve()
    this.#waiters = this.#waiters.filter(waiter => waiter.number > number)
  }

  /** Encodes the changes again from the document, which leaves out content that has been deleted since. */
  condense(): void {
    if (this.isEmpty) return
    const clocks = Y.decodeStateVector(Y.encodeStateVector(this.doc))
    for (const { update } of this.#entries) {
      for (const [client, clock] of Y.parseUpdateMeta(update).from) clocks.set(client, Math.min(clock, clocks.get(client) ?? 0))
    }
    this.#entries = [{ update: this.#encodeSince(clocks), number: this.#last }]
  }

  /** Replaces the changes with all that the document has beyond `stored`, the updates of the whole stored document. */
  reconcile(stored: readonly Uint8Array[]): void {
    const clocks = new Map<number, number>(), deletions = []
    for (const update of stored) {
      const { structs, ds } = Y.decodeUpdate(update)
      for (const { id, length } of structs) clocks.set(id.client, Math.max(id.clock + length, clocks.get(id.client) ?? 0))
      deletions.push(ds)
    }
    const update = this.#encodeSince(clocks)
    if (Y.snapshotContainsUpdate(Y.createSnapshot(Y.mergeDeleteSets(deletions), clocks), update)) this.confirm(this.#last)
    else this.#entries = [{ update, number: ++this.#last }]
  }

  /** Resolves when all changes up to now are saved. */
  async wait(): Promise<void> {
    if (!this.isEmpty) await new Promise<void>((resolve, reject) => this.#waiters.push({ number: this.#last, resolve, reject }))
  }

  failWaiters(error: unknown): void { for (const waiter of this.#waiters.splice(0)) waiter.reject(error) }

  // Yjs would add the updates that it could not place yet, as from another provider, and the app would refuse the whole.
  #encodeSince(clocks: Map<number, number>): Uint8Array {
    const { store } = this.doc, { pendingStructs, pendingDs } = store
    store.pendingStructs = store.pendingDs = null
    try {
      return Y.encodeStateAsUpdate(this.doc, Y.encodeStateVector(clocks))
    } finally {
      Object.assign(store, { pendingStructs, pendingDs })
    }
  }
}
