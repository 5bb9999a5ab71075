import * as Y from 'yjs'
import type { Delivered } from './delivered.js'
import { encodeSince } from './encoding.js'

/** With more updates than this, the outbox re-encodes them as one, because Y.mergeUpdates takes quadratic time. */
const updatesMax = 200

/** Holds the changes of a page's document until they are saved. Changes are numbered from 1. */
export class Outbox {
  /**
   * The unsaved updates, oldest first. Local changes are numbered consecutively, and `number` identifies the last one
   * that an update contains.
   */
  #entries: { update: Uint8Array; number: number }[] = []
  #last = 0
  #waiters: { number: number; resolve(): void; reject(error: unknown): void }[] = []

  constructor(private readonly doc: Y.Doc) {}

  get isEmpty(): boolean {
    return this.#entries.length === 0
  }

  add(update: Uint8Array): void {
    if (this.#entries.push({ update, number: ++this.#last }) > updatesMax) this.condense()
  }

  /**
   * Returns all unsaved changes as one update. They stay in the outbox until `confirm` is called with the returned
   * number.
   */
  peek(): { update: Uint8Array; number: number } {
    return { update: Y.mergeUpdates(this.#entries.map(entry => entry.update)), number: this.#last }
  }

  confirm(number: number): void {
    this.#entries = this.#entries.filter(entry => entry.number > number)
    for (const waiter of this.#waiters) if (waiter.number <= number) waiter.resolve()
    this.#waiters = this.#waiters.filter(waiter => waiter.number > number)
  }

  /**
   * Re-encodes the unsaved changes from the document, as one update. `omitsDeleted` leaves out content that was deleted
   * since.
   */
  condense(omitsDeleted = this.doc.gc): void {
    if (this.isEmpty) return
    const from = new Map<number, number>(),
      deletions = []
    for (const { update } of this.#entries) {
      const { structs, ds } = Y.decodeUpdate(update)
      for (const { id } of structs) from.set(id.client, Math.min(id.clock, from.get(id.client) ?? Infinity))
      deletions.push(ds)
    }
    this.#entries = [
      { update: encodeSince(this.doc, from, Y.mergeDeleteSets(deletions), omitsDeleted), number: this.#last },
    ]
  }

  /**
   * Replaces the outbox's content with all that the local document has and `stored` lacks. `stored` must cover the
   * whole stored document.
   */
  reconcile(stored: Delivered): void {
    const { doc } = this,
      from = new Map([...doc.store.clients.keys()].map(client => [client, stored.clockOf(client)]))
    this.#entries = [
      { update: encodeSince(doc, from, Y.createDeleteSetFromStructStore(doc.store), doc.gc), number: ++this.#last },
    ]
    this.confirmIfIn(stored)
  }

  /**
   * Empties the outbox if all its changes are in `stored`, the record of what the session is known to have. Another
   * page may have sent the same changes.
   */
  confirmIfIn(stored: Delivered): void {
    if (this.#entries.every(entry => stored.has(entry.update))) this.confirm(this.#last)
  }

  /** Resolves when all changes up to now are saved. */
  async wait(): Promise<void> {
    if (!this.isEmpty)
      await new Promise<void>((resolve, reject) => this.#waiters.push({ number: this.#last, resolve, reject }))
  }

  failWaiters(error: unknown): void {
    for (const waiter of this.#waiters.splice(0)) waiter.reject(error)
  }
}
