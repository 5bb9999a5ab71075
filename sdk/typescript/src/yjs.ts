// Yjs documents as sessions. Pages use them through yjs/provider.ts; yjs/storage.ts describes how they are stored.
import type * as Y from 'yjs'
import {
  beforeHandler,
  type DeclaredBy,
  type Definition,
  type Or,
  type Parsed,
  type Schemas,
  type StreamTypes,
} from './adapter.js'
import { call, type Collection, defineSession, type Schema, type SessionType, shape, type Tx } from './index.js'
import { runOnChange } from './yjs/changes.js'
import { compact } from './yjs/compaction.js'
import { edit } from './yjs/edits.js'
import { documentBytesMax } from './yjs/limit.js'
import { type ReadRequest, topic, type UploadPiece, type Write } from './yjs/protocol.js'
import { read } from './yjs/reading.js'
import { buildDoc, Replica } from './yjs/replica.js'
import { keepsDeleted, markVersions, type Rules } from './yjs/rules.js'
import { collections, type DocTx, type DocView, readStored, state, sweep } from './yjs/storage.js'
import { abandon, Writes } from './yjs/writes.js'

export { type ImportOptions, importYDoc } from './yjs/import.js'

/**
 * The `memory` object of a session that holds a Yjs document. Read the document as `tx.peekMemory().doc`, and change it
 * only through `editYDoc`.
 */
export interface YMemory {
  readonly doc: Y.Doc
}

/**
 * The options that `defineYDoc` takes in addition to those of `defineSession`. `Context` is the type of the handlers'
 * `tx`.
 */
export interface YDocOptions<Context = Tx<any>> {
  /** How long a document lives after its last use, as in `defineSession`. The default is 'never'. */
  ttlSeconds?: number | 'never'
  /**
   * The size limit of the document, as encoded by `Y.encodeStateAsUpdate`. A change that would exceed it fails with
   * `document_full`. The default and maximum is 10 MiB.
   */
  maxBytes?: number
  /**
   * Whether Yjs garbage-collects deleted content. If false, deleted content is kept for Yjs snapshots, and counts
   * towards `maxBytes`. A document that has run a call, an alarm or a hook under `gc: false` goes on keeping deleted
   * content until the option is `true`.
   */
  gc?: boolean
  /**
   * Keeps outdated clients from editing: a client's Yjs provider may write only if its `schemaVersion` option is at
   * least this number. The default is 0. A document keeps enforcing the highest minimum under which it was changed,
   * even if you roll your app back.
   */
  minSchemaVersion?: number
  /**
   * Runs two seconds after the document has changed, once for all changes up to then. It has its own transaction: if it
   * throws, it is retried, and the document's changes are not undone.
   */
  onChange?: (tx: Context) => unknown
  /** Not allowed, because the session's memory holds the Yjs document. */
  memory?: never
}

/** A definition may replace these calls by its own. */
const defaultCalls = { destroy: call(tx => tx.destroy(), { permission: 'close' }) }

/**
 * Declares a type of session that holds a Yjs document. It takes all that `defineSession` takes, except `memory`. It
 * throws a TypeError if your definition uses a name that the document reserves, and a TypeError or RangeError for an
 * invalid option.
 *
 * The document reserves the topic `yjs`, handlers whose names begin with `yjs.`, and fields and collections such as
 * `yBlobs` and `yTail`. Its call `destroy` needs the permission `close`. Declare a call of that name to replace it.
 */
export function defineYDoc<
  S extends object = {},
  C extends Record<string, Collection> = {},
  Topics extends Schemas = Schemas,
  Inputs extends Schemas = {},
  Alarms extends string = never,
  Tasks extends string = never,
  Calls = {},
  Queries = {},
  Signals extends Schemas = {},
  StreamNames extends string = never,
  StreamOptions = {},
  Streams = {},
>(
  options?: Definition<
    S,
    C,
    Topics,
    Inputs,
    Alarms,
    Tasks,
    Calls,
    Queries,
    Signals,
    Schema<any>,
    YMemory,
    StreamNames,
    StreamOptions,
    Streams
  > &
    YDocOptions<
      Tx<Or<S, {}>, Or<C, {}>, DeclaredBy<Topics, Inputs, Alarms, Tasks, Signals, YMemory, StreamNames, StreamOptions>>
    >,
): SessionType<{
  state: S
  collections: C
  calls: Calls & Omit<typeof defaultCalls, keyof Calls>
  queries: Queries
  topics: { [Name in keyof Topics]: Parsed<Topics[Name]> }
  tasks: Tasks
  signals: Signals
  presence: unknown
  memory: YMemory
  streams: StreamTypes<Streams>
}>
export function defineYDoc({
  ttlSeconds = 'never',
  maxBytes = documentBytesMax,
  gc,
  minSchemaVersion = 0,
  onChange,
  ...definition
}: Record<string, any> = {}): SessionType {
  if (!(maxBytes > 0 && maxBytes <= documentBytesMax)) throw new RangeError(`maxBytes is 1 to ${documentBytesMax}`)
  if (!Number.isSafeInteger(minSchemaVersion) || minSchemaVersion < 0)
    throw new RangeError('minSchemaVersion is a whole number')
  if (gc !== undefined && typeof gc !== 'boolean') throw new TypeError('gc is true or false')
  if (onChange !== undefined && typeof onChange !== 'function') throw new TypeError('onChange is not a function')
  if (definition.memory) throw new TypeError('the memory of a Yjs session is its document: remove memory')
  const rules: Rules = { maxBytes, gc, minSchemaVersion, onChange },
    writes = new Writes(rules)
  const own = {
    state: { ...state, yKeepsDeleted: gc === false },
    collections,
    ...(definition.topics && { topics: { [topic]: shape() } }),
    calls: {
      'yjs.write': (tx: DocTx, write: Write) => writes.write(tx, write),
      'yjs.upload': (tx: DocTx, piece: UploadPiece) => writes.upload(tx, piece),
    },
    queries: { 'yjs.read': (view: DocView, request?: ReadRequest) => read(view, request, rules) },
    alarms: {
      'yjs.compact': compact,
      'yjs.sweep': sweep,
      'yjs.changed': runOnChange,
      'yjs.abandon': (tx: DocTx, _: unknown, { key }: { key: string }) => abandon(tx, key),
    },
  }
  for (const [part, members] of Object.entries<object>(own)) {
    const taken = Object.keys(members).find(name => name in (definition[part] ?? {}))
    if (taken) throw new TypeError(`the document needs the name "${taken}" in ${part}: rename yours`)
    definition[part] = { ...definition[part], ...members }
  }
  definition.calls = { ...defaultCalls, ...definition.calls }
  if (gc === false) Object.assign(definition, { [beforeHandler]: markVersions })
  return defineSession({ ...definition, ttlSeconds, memory: view => loadReplica(view as DocView, rules) })
}

/**
 * Resolves to a copy of the document, for a query or a task. It reads and parses the whole document. A call, an alarm or a hook
 * has the document at no cost, as `tx.peekMemory().doc`.
 */
export async function readYDoc(context: { readonly session: string; readonly state: unknown }): Promise<Y.Doc> {
  const { blobs, tail, keepsDeleted } = await readStored(context)
  return buildDoc(blobs, tail, keepsDeleted)
}

/**
 * Changes the document in a call, an alarm or a hook. The change is committed with the transaction, and clients get it
 * like any other. `change` must be synchronous. If it throws, or its update fails the checks that apply to clients'
 * updates, such as `maxBytes`, the promise rejects and the document stays as it was. The edits of one handler may total
 * 2 MiB, or it rejects with `update_too_large`. It may reject with `document_busy` until a compaction has ended. Await
 * the result. After a failed edit, read `tx.peekMemory().doc` anew.
 */
export function editYDoc(tx: { readonly memory: YMemory }, change: (doc: Y.Doc) => void): Promise<void> {
  return edit(tx as DocTx, change)
}

async function loadReplica(view: DocView, rules: Rules): Promise<Replica> {
  const { blobs, tail } = await readStored(view)
  return new Replica(rules, keepsDeleted(rules, view.state), blobs, tail)
}
