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
  /**
   * Whether the alarms for the document's background work were set again since it was loaded into memory. `resumePlans`
   * does that once, in case a restore has dropped them.
   */
  hasResumedPlans = false
  /**
   * The encoded document (`bytes`) that the running compaction is storing under the blob id `id`. `upload` is a
   * client's update that `bytes` includes, but the live document does not yet. This field is only a cache, so a handler
   * may set it without marking `tx.memory` as changed.
   */
  snapshot: { id: string; bytes: Uint8Array; upload?: Uint8Array } | undefined
  readonly #values = new Values()
  #doc: Y.Doc
  #isChanging = false
  #isMeasured = false

  /**
   * Builds the document from its stored updates: the large `blobs`, followed by the small recent updates in `tail`.
   * Code that stores another update must also add it to one of these arrays, because `rollBack` rebuilds the document
   * from them.
   */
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

  /**
   * Replaces the estimate in `size` by the exact size of the encoded document, unless that was measured within the last
   * `measureEveryMs` milliseconds.
   */
  measure(): void {
    if (!this.#isMeasured && Date.now() - this.measuredAt >= measureEveryMs) this.encode()
  }

  /**
   * Runs `work` on the document, and returns the resulting change, if any. If `work` throws, the caller must call
   * `rollBack` or discard this Replica, because the document may be partly changed. Set `sharesValues` if the
   * application may keep references to the inserted values, so that they are copied.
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

  /** Undoes all changes that are not stored, by rebuilding the Y.Doc from the stored updates. */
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

/** Builds a new Y.Doc by applying the updates in `blobs`, and then those in `tail`. `keepsDeleted` turns off Yjs's garbage collection. */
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
