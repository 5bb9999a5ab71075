import * as Y from 'yjs'
import { beforeUse } from '../adapter.js'
import type { Rules } from './rules.js'
import { deletedBytes, splitBytes } from './size.js'
import { Values } from './values.js'

/** The minimum interval between exact measurements of a document's size, each of which encodes the whole document. */
const measureEveryMs = 1000

/** A change that was applied to a document. */
export interface Change {
  /**
   * The change as a Yjs update. It omits what the document already had, and content that the change both inserted and
   * deleted.
   */
  update: Uint8Array
  deletes: boolean
  /** An estimate of the bytes by which the encoded document has grown. It may be negative. */
  growth: number
}

/**
 * The app's in-memory copy of a document. It must contain only what is stored, or what the running handler is storing:
 * an update that built on anything else could never be applied elsewhere. So the replica also keeps the stored updates,
 * and rolls a change back by rebuilding the document from them.
 */
export class Replica {
  /** The size of the encoded document in bytes: the last measurement, plus the estimated growth since. */
  size: number
  measuredAt = -Infinity
  /** Whether the alarm that runs `onChange` is already set. */
  isChangeAnnounced = false
  /** Whether `resumePlans` has set the alarms for the scheduled work since this replica was built. */
  hasResumedPlans = false
  /**
   * The encoded document that the running compaction writes to the blob `id`. It is only a cache, so a handler may set
   * it through `peekMemory`.
   */
  snapshot: { id: string; bytes: Uint8Array; upload?: Uint8Array } | undefined
  readonly #values = new Values()
  #doc: Y.Doc
  #isChanging = false
  #isMeasured = false

  /** `blobs` and `tail` are the stored updates. Whoever stores an update adds it to one of them. */
  constructor(
    readonly rules: Rules,
    readonly keepsDeleted: boolean,
    public blobs: Uint8Array[],
    public tail: Uint8Array[],
  ) {
    this.size = lengthOf(blobs) + lengthOf(tail)
    this.#doc = this.#build()
  }

  get doc(): Y.Doc {
    return this.#doc
  }

  [beforeUse](): void {
    this.resetValues()
  }

  /** Discards the changes that handlers have made in place to objects and arrays that they read from the document. */
  resetValues(): void {
    this.#values.reset()
  }

  /** Returns the whole document as one update. */
  encode(): Uint8Array {
    const bytes = Y.encodeStateAsUpdate(this.#doc)
    this.blobs = [bytes]
    this.size = bytes.length
    this.measuredAt = Date.now()
    this.#isMeasured = true
    return bytes
  }

  /** Makes `size` exact, unless the last measurement is more recent than `measureEveryMs`. */
  measure(): void {
    if (!this.#isMeasured && Date.now() - this.measuredAt >= measureEveryMs) this.encode()
  }

  /**
   * Runs `work` on the document, and returns the resulting change, if any. If `work` throws, the caller must call
   * `rollBack` or let the replica be dropped. Set `sharesValues` if the application may keep references to the inserted
   * values, so that they are copied.
   */
  change(work: (doc: Y.Doc) => void, { sharesValues = false } = {}): Change | undefined {
    const doc = this.#doc,
      updates: Uint8Array[] = []
    let deletes = false,
      growth = 0
    const onUpdate = (update: Uint8Array) => void updates.push(update)
    const beforeCollection = ({ deleteSet, beforeState, _mergeStructs }: Y.Transaction) => {
      this.#values.protectSince(doc, beforeState, sharesValues)
      deletes ||= deleteSet.clients.size > 0
      growth += splitBytes * _mergeStructs.length - deletedBytes(doc, deleteSet, beforeState)
    }
    doc.on('update', onUpdate)
    doc.on('beforeObserverCalls', beforeCollection)
    this.#isChanging = true
    try {
      work(doc)
    } finally {
      this.#isChanging = false
      doc.off('update', onUpdate)
      doc.off('beforeObserverCalls', beforeCollection)
    }
    if (updates.length === 0) return undefined
    const update = Y.mergeUpdates(updates)
    return { update, deletes, growth: growth + update.length }
  }

  /** Adds the growth of a stored change to `size`. */
  grow({ growth }: Change): void {
    this.size = Math.max(this.size + growth, 0)
    this.#isMeasured = false
  }

  /** Replaces the document with what is stored. */
  rollBack(): void {
    this.#doc = this.#build()
  }

  #build(): Y.Doc {
    const doc = buildDoc(this.blobs, this.tail, this.keepsDeleted)
    this.#values.protectSince(doc, new Map(), false)
    doc.on('beforeObserverCalls', transaction => {
      const isPresent = doc === this.#doc
      if ((isPresent && this.#isChanging) || !hasChanges(transaction)) return
      if (isPresent) this.rollBack()
      throw new TypeError('change the document only within editYDoc, and through the document that its function gets')
    })
    return doc
  }
}

/** Returns a document that has the given updates, and nothing else. */
export function buildDoc(blobs: readonly Uint8Array[], tail: readonly Uint8Array[], keepsDeleted: boolean): Y.Doc {
  const doc = new Y.Doc({ gc: !keepsDeleted })
  // Keep Yjs from deleting redundant formatting marks, which would be an unstored change. Pages do that cleanup.
  doc.on('afterTransaction', transaction => {
    transaction._needFormattingCleanup = false
  })
  for (const update of blobs) Y.applyUpdate(doc, update)
  applyAll(doc, tail)
  return doc
}

/** Applies updates in one transaction. */
export function applyAll(doc: Y.Doc, updates: readonly Uint8Array[]): void {
  doc.transact(() => updates.forEach(update => Y.applyUpdate(doc, update)))
}

export function hasChanges({ doc, deleteSet, beforeState }: Y.Transaction): boolean {
  return (
    deleteSet.clients.size > 0 ||
    [...doc.store.clients.keys()].some(client => Y.getState(doc.store, client) !== beforeState.get(client))
  )
}

export const lengthOf = (updates: readonly Uint8Array[]): number =>
  updates.reduce((sum, update) => sum + update.length, 0)
