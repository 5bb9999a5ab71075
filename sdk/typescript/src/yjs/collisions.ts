// Detects two Y.Docs that write under one client id. Their edits get the same ids, so Yjs would ignore the second edit
// as a duplicate.
import * as Y from 'yjs'

export const collisionCode = 'client_id_collision'
export const collisionMessage =
  'two Y.Docs have made different edits under one client id: copy what is unsaved, and start with a new Y.Doc'

/** Reports whether `doc` has different content under the id of any of `structs`. Deleted content cannot be compared. */
export function collides(doc: Y.Doc, structs: readonly Y.AbstractStruct[]): boolean {
  for (const theirs of structs) {
    const { client, clock } = theirs.id
    if (clock >= Y.getState(doc.store, client) || !hasContent(theirs)) continue
    const known = doc.store.clients.get(client)!
    for (let i = Y.findIndexSS(known, clock); i < known.length && known[i]!.id.clock < clock + theirs.length; i++) {
      const ours = known[i]!
      if (hasContent(ours) && differ(doc, ours, theirs)) return true
    }
  }
  return false
}

const hasContent = (struct: Y.AbstractStruct): struct is Y.Item =>
  struct instanceof Y.Item && !(struct.content instanceof Y.ContentDeleted)
const originAt = ({ id, origin }: Y.Item, clock: number) =>
  clock > id.clock ? Y.createID(id.client, clock - 1) : origin

/**
 * Reports whether two Yjs items of the same client differ in content or position where their clock ranges overlap.
 * `ours` is in `doc`. `theirs` comes from a decoded update, in which an item's parent is only present if the item has
 * no neighbour.
 */
function differ(doc: Y.Doc, ours: Y.Item, theirs: Y.Item): boolean {
  const from = Math.max(ours.id.clock, theirs.id.clock)
  const to = Math.min(ours.id.clock + ours.length, theirs.id.clock + theirs.length)
  if (ours.content.getRef() !== theirs.content.getRef()) return true
  if (
    !Y.compareIDs(originAt(ours, from), originAt(theirs, from)) ||
    !Y.compareIDs(ours.rightOrigin, theirs.rightOrigin)
  )
    return true
  if (
    typeof theirs.parent === 'string' &&
    doc.share.get(theirs.parent) !== ours.parent &&
    valuesDiffer(rootNameOf(doc, ours), theirs.parent)
  )
    return true
  if (theirs.parentSub !== null && valuesDiffer(ours.parentSub, theirs.parentSub)) return true
  const valuesOf = ({ content, id }: Y.Item): unknown[] => {
    if (content instanceof Y.ContentString) return [content.str.slice(from - id.clock, to - id.clock)]
    return content instanceof Y.ContentAny ? content.arr.slice(from - id.clock, to - id.clock) : []
  }
  const theirValues = valuesOf(theirs)
  return valuesOf(ours).some((value, i) => valuesDiffer(value, theirValues[i]))
}

const rootNameOf = (doc: Y.Doc, item: Y.Item) => [...doc.share].find(([, type]) => type === item.parent)?.[0]

/**
 * Reports whether two primitive values differ. Objects are not compared, because a page may have changed them in place.
 * Surrogates all count as U+FFFD, because Yjs replaces half a pair with that character.
 */
function valuesDiffer(ours: unknown, theirs: unknown): boolean {
  if (ours === theirs) return false
  if (typeof ours === 'string' && typeof theirs === 'string') return normalize(ours) !== normalize(theirs)
  return typeof ours === 'string' || typeof ours === 'boolean' || Number.isFinite(ours)
}

const normalize = (text: string) => text.replace(/[\ud800-\udfff]/g, '\ufffd')
