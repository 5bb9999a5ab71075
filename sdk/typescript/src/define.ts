import { Collection, type Readers, type Writers } from './collections.js'
import { checkName } from './protocol.js'
import { StateShape } from './state.js'

/** The part of Standard Schema v1 (standardschema.dev) that is used. Zod, Valibot and ArkType implement it. */
export interface Schema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

export type Validation<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] }

export interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** Lets other systems recognize a repeated or outdated run. */
export interface Fence {
  /** A fencing token of the session: it rises with each change of owner. */
  readonly epoch: bigint
  /** The same in all runs for one call, one occurrence of an alarm, one task's result, or one failure. */
  readonly idempotencyKey: string
}

export interface TaskProgress<Checkpoint = unknown> {
  /** The number of attempts that have begun. */
  readonly attempts: number
  /** The number of values that were emitted up to the checkpoint. */
  readonly outputs: number
  /** The last checkpoint. Only queries get it. */
  readonly checkpoint: Checkpoint | undefined
}

/** The session as a query sees it. It has a property for each of the collections in `C`. */
export type View<S, C = {}> = ViewMembers<S> & Readers<C>

export interface ViewMembers<S> {
  /** This run's own copy of the state. A query's changes to it are dropped. */
  readonly state: Readonly<S>
  /** The session's id, such as `cart:7`. */
  readonly session: string
  /** The caller's identity, or the empty string. */
  readonly identity: string
  /** The handler's span as a W3C traceparent, if the node traces. Make it the parent of your own spans. */
  readonly traceparent?: string | undefined
  /** Aborts when the node no longer waits for the result. */
  readonly signal: AbortSignal
  /** Returns the progress of a task, or undefined if it is not running. */
  task<Checkpoint = unknown>(name: string, options?: { key?: string }): TaskProgress<Checkpoint> | undefined
}

/** A transaction. Its effects are committed together when the handler returns, and dropped if it throws. */
export type Tx<S, C = {}> = TxMembers<S> & Writers<C>

export interface TxMembers<S> extends ViewMembers<S> {
  /** Change fields in place, or assign them. Assigning undefined deletes the key, so the default applies again. */
  readonly state: S
  readonly fence: Fence
  /** Sends a value to the session's clients. A topic has 1 to 64 letters, digits and any of `_.-`. */
  push(topic: string, value?: unknown): void
  /** Runs the alarm handler `name` after `afterMs`, and then every `everyMs`. It replaces the alarm of that name. */
  setAlarm(name: string, options: { afterMs: number; everyMs?: number; input?: unknown }): void
  cancelAlarm(name: string): void
  /** Starts a task. If a task with this name and key is running, the request fails with `task_running`. */
  startTask(name: string, input?: unknown, options?: { key?: string }): void
  /** Cancels a task, and returns whether it was running. Its `done` handler does not run. */
  cancelTask(name: string, options?: { key?: string }): boolean
  /** Deletes the session. */
  close(): void
}

/** One attempt of a task. It runs beside the session, which may change between any two of its reads. */
export type TaskContext<Checkpoint = any, S = unknown, C = {}> = TaskMembers<Checkpoint, S> & Readers<C>

export interface TaskMembers<Checkpoint, S> {
  readonly session: string
  readonly key: string
  readonly identity: string
  /** Counts from 1. */
  readonly attempt: number
  /** The same for all attempts. Pass it to services that deduplicate. */
  readonly idempotencyKey: string
  /** The attempt's span as a W3C traceparent, if the node traces. */
  readonly traceparent?: string | undefined
  /** Aborts when the task is cancelled or times out, or the connection to its node ends. */
  readonly signal: AbortSignal
  /** The last checkpoint of the earlier attempts, if any. */
  readonly resume: Checkpoint | undefined
  /** Pushes a value of up to 64 KiB to the session's clients. The topic is the task's name. */
  emit(value: unknown): Promise<void>
  /** Saves progress for later attempts, and resolves when it is committed. */
  checkpoint(value: Checkpoint): Promise<void>
  /** Resolves to a copy of the session's present state. */
  state(): Promise<S>
}

/** The result of a task, or the error of its last attempt. */
export type TaskOutcome<Result> =
  | { readonly key: string; readonly result: Result; readonly error?: undefined }
  | { readonly key: string; readonly result?: undefined; readonly error: { readonly code: string; readonly message: string } }

/** An alarm or a task's result whose handler has failed, and will not be retried. */
export type FailedWork = {
  /** The name of the alarm or task. */
  readonly name: string
  /** The input of the alarm or task. */
  readonly input: unknown
  /** The error of the handler's last run. Its message has up to 256 bytes. */
  readonly error: { readonly code: string; readonly message: string }
} & (
  | { readonly kind: 'alarm'; readonly outcome?: undefined }
  /** `outcome` is the argument with which `done` has failed. */
  | { readonly kind: 'task'; readonly outcome: TaskOutcome<unknown> }
)

export interface CallOptions {
  /** Only callers with the permission `internal` may call it. */
  internal?: boolean
}

export interface TaskOptions<S, Result, C = {}> {
  /** Applies the outcome to the session, exactly once. If it throws, it is retried like an alarm, and then goes to `onFailure`. */
  done?: (tx: Tx<S, C>, outcome: TaskOutcome<Result>) => unknown
  /** The default is 5. */
  attempts?: number
  /** The time limit of one attempt. The default is ten minutes. */
  timeoutMs?: number
  /** The delay before the second attempt, which then grows. The default is one second. */
  backoffMs?: number
}

// These are function types, and not interfaces. TypeScript then resolves `call(…)` after the `state` beside
// it, and so infers the type of `tx.state`.
export type Handler<Context, Input, Reply> = { (context: Context, input: Input): Reply; readonly internal?: boolean; readonly schema?: Schema<any, any> }
export type Validated<Context, Input, Parsed, Reply> = { (context: Context, input: Parsed): Reply; readonly internal?: boolean; readonly schema: Schema<Input, Parsed> }
export type Task<S, Input, Result, C = {}> = { (task: TaskContext<any, S, C>, input: Input): Result | Promise<Result>; readonly options?: TaskOptions<S, Result, C> }

/** Declares a handler that may change the session. Input that the schema rejects fails with `bad_payload`. */
export function call<S, Input, Parsed, Reply, C = {}>(schema: Schema<Input, Parsed>, handler: (tx: Tx<S, C>, input: Parsed) => Reply, options?: CallOptions): Validated<Tx<S, C>, Input, Parsed, Reply>
export function call<S, Input = void, Reply = void, C = {}>(handler: (tx: Tx<S, C>, input: Input) => Reply, options?: CallOptions): Handler<Tx<S, C>, Input, Reply>
export function call(...args: unknown[]): unknown { return declareHandler(args) }

/** Declares a handler that only reads. Input that the schema rejects fails with `bad_payload`. */
export function query<S, Input, Parsed, Reply, C = {}>(schema: Schema<Input, Parsed>, handler: (view: View<S, C>, input: Parsed) => Reply, options?: CallOptions): Validated<View<S, C>, Input, Parsed, Reply>
export function query<S, Input = void, Reply = void, C = {}>(handler: (view: View<S, C>, input: Input) => Reply, options?: CallOptions): Handler<View<S, C>, Input, Reply>
export function query(...args: unknown[]): unknown { return declareHandler(args) }

function declareHandler(args: unknown[]): unknown {
  // Some schemas are functions, too.
  const schema = '~standard' in Object(args[0]) ? args.shift() : undefined
  const [handler, options] = args as [unknown, CallOptions?]
  if (typeof handler !== 'function' || typeof options === 'function') {
    throw new TypeError('expected a handler function, optionally after a Standard Schema')
  }
  return Object.assign(handler.bind(undefined), { schema, internal: options?.internal })
}

/** Declares slow work that a handler starts with `tx.startTask`. It runs at least once. */
export function task<S, Input, Result, C = {}>(run: (task: TaskContext<any, S, C>, input: Input) => Result | Promise<Result>, options: TaskOptions<S, Result, C> = {}): Task<S, Input, Result, C> {
  return Object.assign(run.bind(undefined), { options })
}

type Handlers<Context> = Record<string, Handler<Context, any, unknown>>

export interface Definition<S, Calls, Queries, C> {
  /** The fields of the state, with their defaults. Each field is one key of the session, and holds JSON. */
  state?: S
  /** Lists and maps, for what is too large for the state. Each is a property of `tx`, `view` and a task's context. */
  collections?: C
  calls?: Calls & Handlers<Tx<NoInfer<S>, NoInfer<C>>>
  queries?: Queries & Handlers<View<NoInfer<S>, NoInfer<C>>>
  alarms?: Handlers<Tx<NoInfer<S>, NoInfer<C>>>
  tasks?: Record<string, Task<NoInfer<S>, any, any, NoInfer<C>>>
  /**
   * Runs once for an alarm or a `done` handler that has failed six times, or permanently. Without this hook, or if it
   * throws, the session keeps the alarm or result until an operator retries or discards it.
   */
  onFailure?: (tx: Tx<NoInfer<S>, NoInfer<C>>, failure: FailedWork) => unknown
}

/** The result of `defineSession`. Pass it to `serve`, and its type to `client.session`. */
export class SessionType<S = any, Calls = any, Queries = any, C = any> {
  /** Exists only for the compiler. */
  declare readonly types: { state: S; calls: Calls; queries: Queries; collections: C }
  readonly shape: StateShape
  readonly collections: ReadonlyMap<string, Collection>
  readonly calls: ReadonlyMap<string, Handler<Tx<any>, any, unknown>>
  readonly queries: ReadonlyMap<string, Handler<View<any>, any, unknown>>
  readonly alarms: ReadonlyMap<string, Handler<Tx<any>, any, unknown>>
  readonly tasks: ReadonlyMap<string, Task<any, any, any>>
  readonly onFailure: ((tx: Tx<any>, failure: FailedWork) => unknown) | undefined

  constructor(definition: Definition<any, unknown, unknown, any>) {
    this.shape = new StateShape(definition.state ?? {})
    this.collections = indexCollections(definition.collections)
    this.calls = indexHandlers('call', definition.calls)
    this.queries = indexHandlers('query', definition.queries)
    this.alarms = indexHandlers('alarm', definition.alarms)
    this.tasks = indexHandlers('task', definition.tasks)
    this.onFailure = definition.onFailure
    if (this.onFailure !== undefined && typeof this.onFailure !== 'function') throw new TypeError('onFailure is not a function')
    for (const name of [...this.calls.keys(), ...this.queries.keys()]) {
      if (/^(kv|baton)\./.test(name)) throw new TypeError(`rename "${name}": methods that begin with kv. or baton. are Baton's own`)
    }
    for (const name of this.queries.keys()) {
      if (this.calls.has(name)) throw new TypeError(`"${name}" is both a call and a query: rename one of them`)
    }
  }
}

// The members of Tx and TaskContext.
const reservedNames = new Set(('state session identity traceparent signal task fence push setAlarm cancelAlarm startTask cancelTask close ' +
  'key attempt idempotencyKey resume emit checkpoint').split(' '))

function indexCollections(collections: Record<string, Collection> = {}): Map<string, Collection> {
  for (const [name, collection] of Object.entries(collections)) {
    checkName('collection', name)
    if (name.length > 60) throw new TypeError(`the name of the collection "${name}" exceeds 60 characters`)
    if (reservedNames.has(name)) throw new TypeError(`"${name}" is a member of tx or of a task's context: rename the collection`)
    if (!(collection instanceof Collection)) throw new TypeError(`the collection "${name}" is not a result of list() or map()`)
  }
  return new Map(Object.entries(collections))
}

function indexHandlers<H>(noun: string, handlers: Record<string, H> = {}): Map<string, H> {
  for (const [name, handler] of Object.entries(handlers)) {
    checkName(noun, name)
    if (typeof handler !== 'function') throw new TypeError(`the ${noun} "${name}" is not a function`)
  }
  return new Map(Object.entries(handlers))
}

/** Declares a type of session. It throws a TypeError for an invalid name, or a default that is not JSON. */
export function defineSession<S extends object = {}, Calls = {}, Queries = {}, C extends Record<string, Collection> = {}>(definition: Definition<S, Calls, Queries, C>): SessionType<S, Calls, Queries, C> {
  return new SessionType(definition)
}
