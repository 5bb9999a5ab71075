// Caches small documents encoded without their deleted content. Stored updates contain deleted content until a
// compaction erases it, so until then readers get a re-encoded document. It is cached because encoding costs far more
// than sending.
import { createHash } from 'node:crypto'
import * as Y from 'yjs'
import { applyAll, buildDoc } from './replica.js'
import { type DocView, readStored, readTail } from './storage.js'

/**
 * The cache's memory limits: for all encoded documents, and for the Y.Docs that the most recently used entries also
 * keep.
 */
const updatesBytesMax = 16 << 20
const docsBytesMax = 64 << 20

/**
 * Estimates of memory use: the fixed cost of a snapshot, and the cost of a Y.Doc for each struct and for each encoded
 * byte.
 */
const snapshotOverheadBytes = 4 << 10
const structBytes = 300
const docBytesPerByte = 32

interface Snapshot {
  /** A hash that identifies the stored updates from which this snapshot was built. It is used to detect that the snapshot is stale. */
  source: string
  tailLength: number
  update: Uint8Array
  /** The decoded document, unless evicted. Later updates are applied to it, so that an edit needs no full rebuild. */
  doc: Y.Doc | undefined
  docBytes: number
}

/** An LRU cache of encoded documents, with one snapshot for each session. */
export class Snapshots {
  /** The snapshots by session id, least recently used first. */
  readonly #bySession = new Map<string, Snapshot>()

  /** Resolves to the session's document as one update, without deleted content. */
  async read(view: DocView): Promise<Uint8Array> {
    const tail = await readTail(view)
    const known = this.#advance(view, tail)
    if (known) return known
    const { blobs } = await readStored(view)
    // Check the cache again, because another query may have filled it during the read above.
    return this.#advance(view, tail) ?? this.#store(view, tail, buildDoc(blobs, tail, false))
  }

  /**
   * Returns the encoded document from the cache, after applying those of the recent stored updates (`tail`) that the
   * cached copy lacks. Returns undefined if the document must be rebuilt.
   */
  #advance(view: DocView, tail: Uint8Array[]): Uint8Array | undefined {
    const snapshot = this.#bySession.get(view.session)
    if (
      !snapshot ||
      snapshot.tailLength > tail.length ||
      snapshot.source !== sourceOf(view, tail.slice(0, snapshot.tailLength))
    )
      return undefined
    this.#bySession.delete(view.session)
    if (snapshot.tailLength === tail.length) {
      this.#bySession.set(view.session, snapshot)
      return snapshot.update
    }
    const { doc } = snapshot
    if (!doc) return undefined
    applyAll(doc, tail.slice(snapshot.tailLength))
    return this.#store(view, tail, doc)
  }

  #store(view: DocView, tail: Uint8Array[], doc: Y.Doc): Uint8Array {
    const update = Y.encodeStateAsUpdate(doc)
    const structs = [...doc.store.clients.values()].reduce((sum, { length }) => sum + length, 0)
    const docBytes = structs * structBytes + update.length * docBytesPerByte + snapshotOverheadBytes
    this.#bySession.delete(view.session)
    this.#bySession.set(view.session, { source: sourceOf(view, tail), tailLength: tail.length, update, doc, docBytes })
    this.#evict()
    return update
  }

  #evict(): void {
    let updatesBytes = 0
    let docsBytes = 0
    for (const [session, snapshot] of [...this.#bySession].reverse()) {
      updatesBytes += snapshot.update.length + snapshotOverheadBytes
      docsBytes += snapshot.doc ? snapshot.docBytes : 0
      if (updatesBytes > updatesBytesMax) this.#bySession.delete(session)
      else if (docsBytes > docsBytesMax) snapshot.doc = undefined
    }
  }
}

/**
 * Returns a hash that identifies a document's stored content. It covers the ids of the large stored updates (blobs),
 * and the bytes of the recent ones (`tail`). Blob ids are random, so different content has a different hash even after
 * a restore or the reuse of a session id.
 */
function sourceOf(view: DocView, tail: Uint8Array[]): string {
  const hash = createHash('sha256').update(
    JSON.stringify([view.state.yBlobs.map(blob => blob.id), tail.map(update => update.length)]),
  )
  for (const update of tail) hash.update(update)
  return hash.digest('base64')
}
