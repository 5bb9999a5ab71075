// Writes updates that Yjs has no function for. Pages and apps both use it.
import * as Y from 'yjs'

export type Struct = Y.Item | Y.GC
export type DeleteSet = ReturnType<typeof Y.createDeleteSet>

/** Returns the ids that a struct of a decoded update needs for its place. */
export function referencesOf(struct: Y.AbstractStruct): Y.ID[] {
  return struct instanceof Y.Item
    ? [struct.origin, struct.rightOrigin, struct.parent].filter(reference => reference instanceof Y.ID)
    : []
}

/** Each run has consecutive structs of one client. It begins at the client's clock in `from`, or else with its first struct. */
function encodeUpdate(
  runs: readonly (readonly Struct[])[],
  ds: DeleteSet,
  from?: ReadonlyMap<number, number>,
): Uint8Array {
  const encoder = new Y.UpdateEncoderV1()
  encoder.writeLen(runs.length)
  for (const run of [...runs].sort((a, b) => b[0]!.id.client - a[0]!.id.client)) {
    const { client, clock } = run[0]!.id,
      start = from?.get(client) ?? clock
    encoder.writeLen(run.length)
    encoder.writeClient(client)
    encoder.writeLen(start)
    for (const struct of run) struct.write(encoder, Math.max(start - struct.id.clock, 0))
  }
  encoder.writeLen(ds.clients.size)
  for (const [client, ranges] of ds.clients) {
    encoder.writeClient(client)
    encoder.writeLen(ranges.length)
    for (const { clock, len } of ranges) {
      encoder.writeDsClock(clock)
      encoder.writeDsLen(len)
    }
  }
  return encoder.toUint8Array()
}

/**
 * Encodes the deletions `ds`, and what the clients in `from` have added since their clocks there. With `omitsDeleted` it leaves out
 * deleted content, also what an UndoManager or `gc: false` keeps in the document. Updates that Yjs holds back are never included.
 */
export function encodeSince(
  doc: Y.Doc,
  from: ReadonlyMap<number, number>,
  ds: DeleteSet,
  omitsDeleted: boolean,
): Uint8Array {
  const runs = [...from]
    .filter(([client, clock]) => clock < Y.getState(doc.store, client))
    .map(([client, clock]) => {
      const all = doc.store.clients.get(client)!,
        run = all.slice(Y.findIndexSS(all, clock))
      return omitsDeleted ? collect(run) : run
    })
  return encodeUpdate(runs, ds, from)
}

/** Returns the structs as Yjs's garbage collection would leave them. */
function collect(run: readonly Struct[]): Struct[] {
  const collected: Struct[] = []
  for (const struct of run) {
    const last = collected.at(-1),
      { id, length } = struct
    if (!struct.deleted) collected.push(struct)
    else if (struct instanceof Y.Item && !(struct.parent as Y.AbstractType<unknown>)._item?.deleted) {
      collected.push(
        new Y.Item(
          id,
          null,
          struct.origin,
          null,
          struct.rightOrigin,
          struct.parent,
          struct.parentSub,
          new Y.ContentDeleted(length),
        ),
      )
    } else if (last instanceof Y.GC) last.length += length
    else collected.push(new Y.GC(id, length))
  }
  return collected
}
