// Estimates what an update does to the size of a document, without encoding the document.
import * as Y from 'yjs'
import type { DeleteSet, Struct } from './encoding.js'

/** The estimated growth of the encoded document when Yjs splits an item in two. */
export const splitBytes = 16

/**
 * Returns the encoded size of the parts of `structs` that `doc` does not have yet. `hasContent` is false if those parts
 * are only tombstones of deleted content.
 */
export function measureNew(doc: Y.Doc, structs: readonly Struct[]): { bytes: number; hasContent: boolean } {
  const encoder = new Y.UpdateEncoderV1()
  let hasContent = false
  for (const struct of structs) {
    const known = Math.max(Y.getState(doc.store, struct.id.client) - struct.id.clock, 0)
    if (known >= struct.length) continue
    struct.write(encoder, known)
    hasContent ||= holdsContent(struct)
  }
  return { bytes: encoder.toUint8Array().length, hasContent }
}

export const holdsContent = (struct: Y.AbstractStruct): struct is Y.Item =>
  struct instanceof Y.Item && !(struct.content instanceof Y.ContentDeleted)

/**
 * Returns how many bytes garbage collection frees after the deletions `ds`, which must be sorted and merged. With
 * `until`, only structs below each client's clock in that map count.
 */
export function deletedBytes(doc: Y.Doc, ds: DeleteSet, until?: ReadonlyMap<number, number>): number {
  if (!doc.gc || ds.clients.size === 0) return 0
  const encoder = new Y.UpdateEncoderV1()
  for (const [client, ranges] of ds.clients) {
    const structs = doc.store.clients.get(client)!,
      last = until ? (until.get(client) ?? 0) : Y.getState(doc.store, client)
    for (const { clock, len } of ranges) {
      const end = Math.min(clock + len, last)
      if (clock >= end) continue
      for (let i = Y.findIndexSS(structs, clock), struct; (struct = structs[i]) && struct.id.clock < end; i++) {
        if (!(struct instanceof Y.Item)) continue
        const parent = (struct.parent as Y.AbstractType<unknown>)._item
        const from = Math.max(clock - struct.id.clock, 0),
          to = Math.min(end - struct.id.clock, struct.length)
        // If the parent is deleted too, the whole struct is freed, and not only its content.
        if (parent && to - from === struct.length && Y.isDeleted(ds, parent.id)) struct.write(encoder, 0)
        else if (holdsContent(struct)) slice(struct.content, from, to).write(encoder, 0)
      }
    }
  }
  return encoder.toUint8Array().length
}

function slice(content: Y.Item['content'], from: number, to: number): Y.Item['content'] {
  if (content instanceof Y.ContentString) return new Y.ContentString(content.str.slice(from, to))
  if (content instanceof Y.ContentAny || content instanceof Y.ContentJSON)
    return new Y.ContentAny(content.arr.slice(from, to))
  return content
}
