// In release 0.2, a handler could change the memory without storing the change. The later edits of that memory were stored behind
// a gap in its client's clock, where Yjs holds them back for ever.
import * as Y from 'yjs'
import { encodeUpdate, referencesOf } from './encoding.js'

/**
 * Fills the gaps of a document as if their content had been deleted, and returns the update that does so. The edits behind a gap
 * then take effect, except those whose place was inside it. The update depends only on what is stored.
 */
export function closeGaps(doc: Y.Doc): Uint8Array | undefined {
  const { store } = doc
  const held = [store.pendingStructs?.update, store.pendingDs].flatMap(update =>
    update ? Y.convertUpdateFormatV2ToV1(update) : [],
  )
  if (held.length === 0) return undefined
  const fillers = findGaps(doc, Y.mergeUpdates(held)).map(gap => encodeUpdate([[gap]], Y.createDeleteSet()))
  store.pendingStructs = store.pendingDs = null
  Y.applyUpdate(doc, Y.mergeUpdates([...held, ...fillers]))
  store.pendingStructs = store.pendingDs = null
  return fillers.length > 0 ? Y.mergeUpdates(fillers) : undefined
}

function findGaps(doc: Y.Doc, held: Uint8Array): Y.GC[] {
  const { structs, ds } = Y.decodeUpdate(held),
    gaps: Y.GC[] = [],
    clocks = new Map<number, number>()
  const fillUpTo = (client: number, end: number, length = 0) => {
    const clock = clocks.get(client) ?? Y.getState(doc.store, client)
    if (clock < end) gaps.push(new Y.GC(Y.createID(client, clock), end - clock))
    clocks.set(client, Math.max(clock, end + length))
  }
  for (const struct of structs)
    if (!(struct instanceof Y.Skip)) fillUpTo(struct.id.client, struct.id.clock, struct.length)
  for (const { client, clock } of structs.flatMap(referencesOf)) fillUpTo(client, clock + 1)
  for (const [client, ranges] of ds.clients) for (const { clock, len } of ranges) fillUpTo(client, clock + len)
  return gaps
}
