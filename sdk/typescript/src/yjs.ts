// Yjs documents as sessions. Pages use them through yjs/provider.ts; yjs/storage.ts describes how they are stored.
import type * as Y from 'yjs'
import type { Definition } from './define.js'
import { type Collection, defineSession, type Schema, type SessionType, shape } from './index.js'
import type { Parsed, Schemas } from './schema.js'
import { compact } from './yjs/compaction.js'
import { topic, type UploadPiece } from './yjs/protocol.js'
import { addUpdate, collections, type DocTx, type DocView, load, readPart, type Replica, state, sweep } from './yjs/storage.js'
import { abandon, documentBytesMax, record, Writes } from './yjs/writes.js'

/** The memory of a document's session. Read it as `tx.peekMemory().doc`, and change it only through `editYDoc`. */
export interface YMemory { readonly doc: Y.Doc }

export interface YDocOptions {
  /** Insertions by pages fail with `document_full` once `Y.encodeStateAsUpdate` would exceed it. The default and maximum is 10 MiB. */
  maxBytes?: number
  /** The memory is the document. */
  memory?: never
}

/**
 * Declares a type of session that holds a Yjs document. It takes all that `defineSession` takes, except `memory`. It throws a
 * TypeError for a name that it needs itself, and a RangeError for an invalid `maxBytes`.
 */
export function defineYDoc<
  S extends object = {}, C extends Record<string, Collection> = {}, Topics extends Schemas = Schemas, Inputs extends Schemas = {},
  Alarms extends string = never, Tasks extends string = never, Calls = {}, Queries = {}, Signals extends Schemas = {},
>(options?: Definition<S, C, Topics, Inputs, Alarms, Tasks, Calls, Queries, Signals, Schema<any>, YMemory> & YDocOptions): SessionType<{
  state: S; collections: C; calls: Calls; queries: Queries; topics: { [Name in keyof Topics]: Parsed<Topics[Name]> }; tasks: Tasks
  signals: Signals; presence: unknown; memory: YMemory
}>
export function defineYDoc({ maxBytes = documentBytesMax, ...definition }: Record<string, any> = {}): SessionType {
  if (!(maxBytes > 0 && maxBytes <= documentBytesMax)) throw new RangeError(`maxBytes is 1 to ${documentBytesMax}`)
  if (definition.memory) throw new TypeError('the memory of a Yjs session is its document: remove memory')
  const writes = new Writes(maxBytes)
  const own = {
    state,
    collections,
    ...definition.topics && { topics: { [topic]: shape() } },
    calls: {
      'yjs.write': (tx: DocTx, update: string) => writes.write(tx, update),
      'yjs.upload': (tx: DocTx, piece: UploadPiece) => writes.upload(tx, piece),
    },
    queries: { 'yjs.read': readPart },
    alarms: {
      'yjs.compact': compact,
      'yjs.sweep': sweep,
      'yjs.abandon': (tx: DocTx, _: unknown, { key }: { key: string }) => abandon(tx, key),
    },
  }
  for (const [part, members] of Object.entries<object>(own)) {
    const taken = Object.keys(members).find(name => name in (definition[part] ?? {}))
    if (taken) throw new TypeError(`the document needs the name "${taken}" in ${part}: rename yours`)
    definition[part] = { ...definition[part], ...members }
  }
  return defineSession({ ...definition, memory: loadReplica })
}

/**
 * Resolves to a copy of the document, for a query or a task. It reads and parses the whole document. A call, an alarm or a hook
 * has the document at no cost, as `tx.peekMemory().doc`.
 */
export async function readYDoc(context: { readonly session: string; readonly state: unknown }): Promise<Y.Doc> {
  return (await loadReplica(context)).doc
}

/**
 * Changes the document in a call, an alarm or a hook. `change` must be synchronous, and its update may have up to 2 MiB. Await the
 * result. The change is committed with the transaction, and pages get it like any other.
 */
export async function editYDoc(tx: { readonly memory: YMemory }, change: (doc: Y.Doc) => void): Promise<void> {
  const { doc } = tx.memory, update = record(doc, () => doc.transact(() => change(doc)))
  if (update) await addUpdate(tx as DocTx, update)
}

async function loadReplica(context: { readonly state: unknown }): Promise<Replica> {
  const isTask = typeof context.state === 'function'
  const readBlobs = async () => (isTask ? await (context as { state(): Promise<typeof state> }).state() : (context as DocView).state).yBlobs
  for (let attempt = 0; attempt < 3; attempt++) { // only a task can meet a compaction
    const replica = await load(context as DocView, readBlobs)
    if (replica) return replica
  }
  throw new Error('a piece of the document is missing')
}
