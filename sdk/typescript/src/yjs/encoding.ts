// Encodes partial updates that the API of Yjs cannot produce. Pages and apps both use this module.
import * as Y from 'yjs'

export type Struct = Y.Item | Y.GC
export type DeleteSet = ReturnType<typeof Y.createDeleteSet>

/** Returns the ids of the neighbours and the parent that Yjs needs in order to insert a decoded struct. */
export function referencesOf(struct: Y.AbstractStruct): Y.ID[] {
  return struct instanceof Y.Item
    ? [struct.origin, struct.rightOrigin, struct.parent].filter(reference => reference instanceof Y.ID)
    : []
}

/**
 * Encodes Yjs structs and the deletions `ds` as one update. Each element of `runs` holds consecutive structs of one
 * client. `from` maps a client id to the clock at which its encoding starts. For a client that is not in `from`, the
 * whole run is encoded.
 */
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
 * Encodes an update with the deletions `ds`, and with all that each client in `from` has inserted since its clock in
 * `from`. `omitsDeleted` leaves out deleted content, even if an UndoManager or `gc: false` keeps it in the document.
 * Pending updates, which Yjs cannot apply yet, are never included.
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
