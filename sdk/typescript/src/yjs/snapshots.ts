// Small documents without their deleted content, as readers get them until the next compaction. Building one costs far more than
// sending it, so the app keeps the latest.
import { createHash } from 'node:crypto'
import * as Y from 'yjs'
import { applyAll, buildDoc } from './replica.js'
import { type DocView, readStored, readTail } from './storage.js'

/** Bounds on the memory of all updates, and on that of the documents which are kept with the latest of them. */
const updatesBytesMax = 16 << 20
const docsBytesMax = 64 << 20

/** Estimates of memory: beside the update of a snapshot, and of a document for each of its structs and each byte of its update. */
const snapshotOverheadBytes = 4 << 10
const structBytes = 300
const docBytesPerByte = 32

interface Snapshot {
  /** The snapshot has the blobs and the first `tailLength` updates of the tail, which `source` identifies. */
  source: string
  tailLength: number
  update: Uint8Array
  /** Takes the updates that follow, so that an edit causes no new build. */
  doc: Y.Doc | undefined
  docBytes: number
}

/** Holds a snapshot for each of the sessions that were read last. */
export class Snapshots {
  /** The least recently used is the first. */
  readonly #bySession = new Map<string, Snapshot>()

  /** Resolves to the document of a query as one update. */
  async read(view: DocView): Promise<Uint8Array> {
    const tail = await readTail(view)
    const known = this.#advance(view, tail)
    if (known) return known
    const { blobs } = await readStored(view)
    // Another query may have built the document meanwhile.
    return this.#advance(view, tail) ?? this.#store(view, tail, buildDoc(blobs, tail, false))
  }

  /** Returns the update if the session's snapshot has it, or leads to it. */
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

/** Identifies the content of a document, also across restores and sessions with one id: the id of a blob is random. */
function sourceOf(view: DocView, tail: Uint8Array[]): string {
  const hash = createHash('sha256').update(
    JSON.stringify([view.state.yBlobs.map(blob => blob.id), tail.map(update => update.length)]),
  )
  for (const update of tail) hash.update(update)
  return hash.digest('base64')
}
