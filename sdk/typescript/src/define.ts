import { Collection } from './collections.js'
import type {
  Caller,
  Declared,
  FailedWork,
  Live,
  Member,
  MigrationTx,
  TaskContext,
  TaskOutcome,
  Tx,
  View,
} from './context.js'
import { type AuthorizationHooks, authorizationHooksOf } from './authorize.js'
import { checkName } from './protocol.js'
import { type Accepted, isSchema, type Parsed, type Schema, type Schemas } from './schema.js'
import { StateShape } from './state.js'
import {
  indexStreams,
  type OpenStreams,
  type StreamDefinition,
  type StreamDefinitions,
  type StreamTypes,
} from './streams/definition.js'

export interface CallOptions {
  /** If true, only callers with the permission `internal` may call the handler. */
  internal?: boolean
  /** If set, callers need at least this permission. Use it for a call that runs `tx.destroy()`. */
  permission?: 'close'
}

export interface QueryOptions extends CallOptions {
  /**
   * Declares that the reply is the same for all callers. After a change, the handler then runs once for all clients that
   * follow it with the same input and permission. It gets no caller: `view.identity`, `claims` and `member` throw.
   */
  shared?: boolean
}

export interface TaskOptions<Result, Done = Tx<any>> {
  /**
   * Runs in a transaction when the task has ended, to apply the task's result or error to the session exactly once. If
   * `done` throws, it is retried like an alarm.
   */
  done?: (tx: Done, outcome: TaskOutcome<Result>) => unknown
  /**
   * The maximum number of attempts of a task without steps. By default there is no limit, except 5 for a task that
   * feeds a stream. Even with 1, the task runs again if its app crashes or disconnects.
   */
  attempts?: number
  /** The number of failures of `done` after which `onFailure` gets the outcome. By default there is no limit. */
  doneAttempts?: number
  /** How long an attempt may run without a new checkpoint or step. The default is ten minutes. */
  timeoutMs?: number
  /**
   * The delay before the first retry of a failed task or step. Later retries wait longer. The default is one second.
   */
  backoffMs?: number
}

// Handler, Validated and Task must be function types, not interfaces. Only then does TypeScript check a `call(…)` in a
// session definition after the definition's `state`, and so infer the type of `tx.state`.
export type Handler<Context, Input, Reply> = {
  (context: Context, input: Input): Reply
  readonly internal?: boolean
  readonly schema?: Schema<any, any>
}
export type Validated<Context, Input, Parsed, Reply> = {
  (context: Context, input: Parsed): Reply
  readonly internal?: boolean
  readonly schema: Schema<Input, Parsed>
}
export type Task<Context, Done, Input, Result> = {
  (task: Context, input: Input): Result | Promise<Result>
  readonly options?: TaskOptions<Result, Done>
}

/** Declares a handler that may change the session. Input that the schema rejects fails with `bad_payload`. */
export function call<Input, Parsed, Reply, Context = Tx<any>>(
  schema: Schema<Input, Parsed>,
  handler: (tx: Context, input: Parsed) => Reply,
  options?: CallOptions,
): Validated<Context, Input, Parsed, Reply>
export function call<Input = void, Reply = void, Context = Tx<any>>(
  handler: (tx: Context, input: Input) => Reply,
  options?: CallOptions,
): Handler<Context, Input, Reply>
export function call(...args: unknown[]): unknown {
  return declareHandler(args)
}

/** Declares a handler that only reads. Input that the schema rejects fails with `bad_payload`. */
export function query<Input, Parsed, Reply, Context = View<any>>(
  schema: Schema<Input, Parsed>,
  handler: (view: Context, input: Parsed) => Reply,
  options?: QueryOptions,
): Validated<Context, Input, Parsed, Reply>
export function query<Input = void, Reply = void, Context = View<any>>(
  handler: (view: Context, input: Input) => Reply,
  options?: QueryOptions,
): Handler<Context, Input, Reply>
export function query(...args: unknown[]): unknown {
  return declareHandler(args)
}

function declareHandler(args: unknown[]): unknown {
  // Use isSchema rather than typeof to tell a schema from the handler, because some libraries' schemas are functions
  // too.
  const schema = isSchema(args[0]) ? args.shift() : undefined
  const [handler, options] = args as [unknown, QueryOptions?]
  if (typeof handler !== 'function' || typeof options === 'function') {
    throw new TypeError('expected a handler function, optionally after a Standard Schema')
  }
  return Object.assign(handler.bind(undefined), {
    schema,
    internal: options?.internal,
    permission: options?.permission,
    shared: options?.shared,
  })
}

/** Declares slow work that a handler starts with `tx.startTask`. It runs at least once. */
export function task<Input, Result, Context = TaskContext<any, any>, Done = Tx<any>>(
  run: (task: Context, input: Input) => Result | Promise<Result>,
  options: TaskOptions<Result, Done> = {},
): Task<Context, Done, Input, Result> {
  return Object.assign(run.bind(undefined), { options })
}

// The compiler gives `tx` its type before it has looked at any handler. So that type comes only from the parts of a definition that
// are data, and from the names of the handlers. This is why the inputs of alarms and tasks are declared apart from their handlers.

/**
 * The input type of an alarm or a task that has no entry in `inputs`. If a compiler error names this type, add the
 * entry: `inputs: { remind: shape<string>() }`.
 */
export interface NotDeclaredInInputs {
  readonly notDeclaredInInputs: never
}

/**
 * `Part`, or `Default` if `Part` is `never`. While the compiler resolves a `call(…)`, it infers `never` for each part
 * that the definition omits.
 */
export type Or<Part, Default> = NoInfer<[Part] extends [never] ? Default : Part>

type InputOf<Inputs, Name> = Name extends keyof Inputs ? Parsed<Inputs[Name]> : NotDeclaredInInputs
type InputsOf<Inputs, Names extends string> = {
  [Name in Names]: Name extends keyof Inputs ? Accepted<Inputs[Name]> : undefined
}

/**
 * The names and value types that a definition's handlers may use for pushes, signals, alarms, tasks and streams. If the
 * definition has no `topics`, handlers may push anything.
 */
export interface Declarations<
  Topics,
  Inputs,
  Alarms extends string,
  Tasks extends string,
  Signals,
  M,
  Streams extends object,
> extends Declared {
  streams: Streams
  signals: { [Name in keyof Signals]: Accepted<Signals[Name]> }
  memory: M
  topics: { [Name in keyof Topics]: Accepted<Topics[Name]> }
  alarms: InputsOf<Inputs, Alarms>
  tasks: InputsOf<Inputs, Tasks>
}

type PartOf<Data, Name, Default> = Name extends keyof Data ? Data[Name] : Default
type ValuesOf<Data, Name> = Name extends keyof Data ? { [Key in keyof Data[Name]]: Accepted<Data[Name][Key]> } : any

/**
 * The type of `tx` for a handler that is written outside `defineSession`, such as in another file. `Data` is the type
 * of an object with the definition's `state`, `collections`, `topics`, `signals` and `memory`, or some of them:
 * `defineSession({ ...data, calls })` and `TxOf<typeof data>`. The type cannot be derived from the session type itself,
 * because that depends on the handlers. Alarms, tasks and streams are not checked.
 */
export type TxOf<Data> = Tx<
  PartOf<Data, 'state', {}>,
  PartOf<Data, 'collections', {}>,
  {
    topics: ValuesOf<Data, 'topics'>
    signals: ValuesOf<Data, 'signals'>
    memory: Data extends { memory: (view: never) => infer M } ? Awaited<M> : any
    alarms: any
    tasks: any
    streams: any
  }
>

/**
 * The type of `view` for a query that is written outside `defineSession`. `Data` is the type of an object with the
 * definition's `state` and `collections`.
 */
export type ViewOf<Data> = View<PartOf<Data, 'state', {}>, PartOf<Data, 'collections', {}>>

/** The part of a definition that says how long its sessions live. */
export interface Lifetime {
  /**
   * How long a session lives after its last use, no matter who opened it: one second to 90 days, or 'never'. An
   * existing session gets a longer TTL when it is next used, and a shorter one only by `tx.shortenTTL()` in `migrate`.
   */
  ttlSeconds: number | 'never'
}

/** The parts of a session definition that determine the types of `tx` and `view`. */
export interface Data<S, C, Topics, Inputs, Signals, Presence, M> {
  /**
   * The fields of the state, with their defaults. Each field is one key of the session, and holds JSON. A handler
   * parses only the fields that it uses. A default must be a constant, or it would differ from app to app.
   */
  state?: S
  /**
   * The version of the format of the stored data: an integer, by default 0. Raise it for a change that the previous
   * release of your app cannot read. Nodes never give an app a session whose version is higher than the app's.
   */
  stateVersion?: number
  /**
   * Lists and maps, for data that is too large for `state`. Each is a property of `tx`, `view` and a task's context.
   */
  collections?: C
  /**
   * The topics that handlers may pass to `tx.push`, each with a schema or a `shape<T>()` for its values. Without this
   * option, any topic may be pushed.
   */
  topics?: Topics
  /**
   * The input types of alarms and tasks, by name. Each is a schema, or `shape<T>()` for a type that is not checked at
   * run time.
   */
  inputs?: Inputs
  /**
   * The session's signals (messages that are not stored) by name, each with a schema, `shape<T>()` or `relay<T>()` for
   * its values. Clients may send only the signals that have a handler in `onSignal`, and those declared with `relay`,
   * which go straight to the other clients.
   */
  signals?: Signals
  /**
   * The type of the value that each client shows to the others with `setPresence`, such as a cursor position. Declare
   * it with `shape<T>()`. The values do not pass through the app, so nothing checks them at run time.
   */
  presence?: Presence
  /**
   * Builds an object that the app keeps for the session, and that handlers get as `tx.memory` and `live.memory`. Write
   * `memory` above the handlers, so that the compiler can infer the object's type for them.
   *
   * The function runs when the session gets a member, or a handler first uses the object. It may read collections, and
   * may be async: a handler that needs the unbuilt object then runs again after the build. A handler that does not use
   * the object works even if the function fails.
   *
   * The app drops the object when the session ends, moves or has been idle for five seconds, and before a rebuild. It
   * then calls the object's `Symbol.dispose` or `Symbol.asyncDispose`, if there is one. Release timers and native
   * objects there.
   *
   * An app holds objects up to `memoryBytes` of `serve`, by default 512 MiB. Each counts as 64 KiB, plus four times the
   * JSON that has gone into it, but at most four times what the session stores now. At the limit, the app drops the
   * objects of sessions without members. If that is not enough, a further session goes to another app, or has no ticks.
   */
  memory?: (view: View<Or<S, {}>, Or<C, {}>>) => M | Promise<M>
}

/**
 * The lifecycle hooks of a session type. `Context` is the type of their `tx`. A hook may be retried, but its changes
 * are committed only once for each event.
 */
export interface Hooks<Context> {
  /**
   * Runs once for each new session, whoever opens it, before `authorize` and all other handlers. `tx.identity` is the
   * user who has created the session. An AppError refuses the opener, and destroys the session. After any other error,
   * requests fail with `upgrade_failed`, and the hook is retried. It never runs for a session that was created before
   * you added the hook.
   */
  onCreate?: (tx: Context) => unknown
  /**
   * Runs when a member's first browser tab joins the session, before any call from that tab. `tx.members` already
   * includes the member. If the hook throws, the member is refused: the join and the tab's calls fail with the thrown
   * AppError, or with `permission_denied` after any other error.
   */
  onJoin?: (tx: Context, member: Member) => unknown
  /** Runs when a member's last tab has left, or has been without a connection for 15 seconds, and its streams have closed. */
  onLeave?: (tx: Context, member: Member) => unknown
  /** Runs when the session's TTL has passed. The session then ends, unless the hook sets an alarm or starts a task. */
  onExpiry?: (tx: Context) => unknown
  /**
   * Runs when an alarm, a task's `done` or a stream's `close` has thrown an AppError or a PermanentError, and
   * when a message from `tx.send` could not be delivered or was refused by the receiving session. It also runs for a
   * task without `done` that has used up its `attempts`. Without this hook, those last two are listed as failed work.
   */
  onFailure?: (tx: Context, failure: FailedWork) => unknown
}

type Handlers<Context> = Record<string, Handler<Context, any, any>>
type Alarm<Context, Input> = (tx: Context, input: Input, alarm: { readonly key: string }) => unknown

type OutgoingOf<Stream> = Stream extends { send(message: infer Outgoing): void } ? Outgoing : never

/**
 * The handlers of a session definition. `S` is the type of the state, `C` that of the collections, and `D` has the
 * declared topics, alarms, tasks, signals and streams.
 */
export interface Code<S, C, D extends Declared, Inputs, Alarms extends string, Tasks extends string, Calls, Queries>
  extends Hooks<Tx<S, C, D>>, AuthorizationHooks<S, C> {
  /**
   * Converts a session's stored data from the older `stateVersion` `from` to the current one, in one commit, before any
   * other handler sees the data. `tx.state` has the fields as they are stored, without defaults; `delete` removes one.
   * If `migrate` throws, requests fail with `upgrade_failed`, and `migrate` is retried.
   */
  migrate?: (tx: MigrationTx<C, D>, from: number) => unknown
  calls?: Calls & Handlers<Tx<S, C, D>>
  queries?: Queries & Handlers<View<S, C, D>>
  alarms?: { [Name in Alarms]: Alarm<Tx<S, C, D>, NoInfer<InputOf<Inputs, Name>>> }
  tasks?: {
    [Name in Tasks]: Task<
      TaskContext<any, S, C, OutgoingOf<D['streams'][keyof D['streams']]>>,
      Tx<S, C, D>,
      NoInfer<InputOf<Inputs, Name>>,
      any
    >
  }
}

type SignalHandler<Context, Value> = (live: Context, value: Value, from: Caller) => unknown

/**
 * The real-time parts of a definition: ticks and signal handlers, which run without a transaction while the session has
 * members, and the hook that saves their changes.
 */
export interface LiveCode<S, C, D extends Declared, Signals> {
  /**
   * The handlers for the signals that clients send with `sendSignal`, by name. If the signal's schema rejects a value,
   * the signal is dropped and the error is logged.
   */
  onSignal?: { [Name in keyof Signals]?: SignalHandler<Live<D>, Parsed<Signals[Name]>> }
  /**
   * A periodic handler, such as a game loop. While the session has members, `run` is called `hz` times a second. `hz`
   * is at most 120. A tick that is a whole period late is left out. If a tick or a signal handler throws, the app logs
   * the error and keeps the memory.
   */
  tick?: { hz: number; run: (live: Live<D>) => unknown }
  /**
   * Copies what must survive a crash from the in-process object `tx.memory` into the durable `tx.state`. It runs at the
   * end of each handler that has used `tx.memory`, in the same commit. To save the changes of ticks and signal
   * handlers, it also runs before a planned move of the session to another node, before the app shuts down, and before
   * the last member's `onLeave`. If it fails, so does its handler.
   */
  saveMemory?: (tx: Tx<S, C, D>) => unknown
}

export type DeclaredBy<
  Topics,
  Inputs,
  Alarms extends string,
  Tasks extends string,
  Signals,
  M,
  StreamNames extends string,
  StreamOptions,
> = Declarations<
  Or<Topics, Schemas>,
  Or<Inputs, {}>,
  Or<Alarms, never>,
  Or<Tasks, never>,
  Or<Signals, {}>,
  Or<M, any>,
  OpenStreams<Or<StreamNames, never>, Or<StreamOptions, {}>>
>

/** The argument of `defineSession`. */
export interface Definition<
  S,
  C,
  Topics,
  Inputs,
  Alarms extends string,
  Tasks extends string,
  Calls,
  Queries,
  Signals,
  Presence,
  M,
  StreamNames extends string,
  StreamOptions,
  Streams,
>
  extends
    Data<S, C, Topics, Inputs, Signals, Presence, M>,
    Code<
      Or<S, {}>,
      Or<C, {}>,
      DeclaredBy<Topics, Inputs, Alarms, Tasks, Signals, M, StreamNames, StreamOptions>,
      Or<Inputs, {}>,
      Alarms,
      Tasks,
      Calls,
      Queries
    >,
    LiveCode<
      Or<S, {}>,
      Or<C, {}>,
      DeclaredBy<Topics, Inputs, Alarms, Tasks, Signals, M, StreamNames, StreamOptions>,
      Or<Signals, {}>
    > {
  /** The streams that clients may open, each with its hooks `open`, `message`, `end` and `close`. */
  streams?: Streams &
    StreamDefinitions<
      Tx<Or<S, {}>, Or<C, {}>, DeclaredBy<Topics, Inputs, Alarms, Tasks, Signals, M, StreamNames, StreamOptions>>,
      StreamNames,
      StreamOptions
    >
}

/**
 * The key of an optional function in a session definition, for library integrations such as yjs.ts. The function is
 * called with the `tx` of each call, alarm and hook, just before the handler runs.
 */
export const beforeHandler = Symbol('beforeHandler')

/**
 * The TypeScript types that are inferred from a session definition, so that clients and tests can be type-checked.
 * `topics` has the type of each topic's pushes, `tasks` is the union of the task names, and `streams` has the argument
 * and message types of each stream.
 */
export interface Types {
  state: any
  collections: any
  calls: any
  queries: any
  topics: any
  tasks: any
  signals: any
  presence: any
  memory: any
  streams: any
}

const hookNames = ['onCreate', 'onJoin', 'onLeave', 'onExpiry', 'onFailure'] as const

/** The result of `defineSession`. Pass it to `serve`, and its type to `client.session`. */
export class SessionType<T extends Types = Types> {
  /** Carries the session's types for the compiler. The property does not exist at run time. */
  declare readonly types: T
  readonly ttlSeconds: number | 'never'
  readonly shape: StateShape
  readonly stateVersion: number
  readonly migrate: ((tx: any, from: number) => unknown) | undefined
  readonly collections: ReadonlyMap<string, Collection>
  /** The schema of each topic, or undefined if any topic may be pushed. */
  readonly topics: ReadonlyMap<string, Schema> | undefined
  readonly inputs: ReadonlyMap<string, Schema>
  readonly calls: ReadonlyMap<string, Handler<Tx<any>, any, unknown>>
  readonly queries: ReadonlyMap<string, Handler<View<any>, any, unknown>>
  readonly alarms: ReadonlyMap<string, Alarm<Tx<any>, any>>
  readonly tasks: ReadonlyMap<string, Task<TaskContext, Tx<any>, any, any>>
  readonly streams: ReadonlyMap<string, StreamDefinition>
  readonly hooks: Hooks<Tx<any>> = {}
  readonly signals: ReadonlyMap<string, Schema>
  readonly signalHandlers: ReadonlyMap<string, SignalHandler<Live, unknown>>
  readonly memory: ((view: View<any>) => unknown) | undefined
  readonly saveMemory: ((tx: Tx<any>) => unknown) | undefined
  readonly tick: { hz: number; run: (live: Live) => unknown } | undefined
  readonly authorization: AuthorizationHooks<any, any>
  readonly beforeHandler: ((tx: Tx<any>) => void) | undefined

  constructor(definition: Record<string | symbol, any>) {
    this.ttlSeconds = definition.ttlSeconds
    this.shape = new StateShape(definition.state ?? {})
    this.stateVersion = definition.stateVersion ?? 0
    this.migrate = definition.migrate
    this.collections = indexCollections(definition.collections)
    this.topics = definition.topics && indexSchemas('topic', definition.topics)
    this.inputs = indexSchemas('input', definition.inputs)
    this.calls = indexHandlers('call', definition.calls)
    this.queries = indexHandlers('query', definition.queries)
    this.alarms = indexHandlers('alarm', definition.alarms)
    this.tasks = indexHandlers('task', definition.tasks)
    this.streams = indexStreams(definition.streams)
    for (const name of hookNames) {
      if (definition[name] !== undefined && typeof definition[name] !== 'function')
        throw new TypeError(`${name} is not a function`)
      this.hooks[name] = definition[name]
    }
    this.signals = indexSchemas('signal', definition.signals)
    this.signalHandlers = indexHandlers('signal', definition.onSignal)
    this.memory = definition.memory
    this.saveMemory = definition.saveMemory
    this.tick = definition.tick
    this.authorization = authorizationHooksOf(definition)
    this.beforeHandler = definition[beforeHandler]
    this.#checkVersion()
    this.#checkNames()
    this.#checkLiveCode()
    this.#checkTTL()
  }

  #checkTTL(): void {
    const { ttlSeconds } = this
    if (ttlSeconds !== 'never' && !(Number.isInteger(ttlSeconds) && ttlSeconds >= 1 && ttlSeconds <= 90 * 86_400))
      throw new TypeError(
        `set ttlSeconds to how long a session lives after its last use: a whole number up to 90 days, or 'never', not ${ttlSeconds}`,
      )
  }

  #checkVersion(): void {
    const { stateVersion, migrate } = this
    if (stateVersion !== stateVersion >>> 0)
      throw new TypeError(`stateVersion must be an integer from 0 to 4294967295, not ${stateVersion}`)
    if (migrate !== undefined && (typeof migrate !== 'function' || stateVersion === 0))
      throw new TypeError('migrate must be a function, and needs a stateVersion of at least 1')
  }

  #checkLiveCode(): void {
    const { memory, saveMemory, tick } = this
    if (memory !== undefined && typeof memory !== 'function') throw new TypeError('memory is not a function')
    if (saveMemory !== undefined && (typeof saveMemory !== 'function' || !memory))
      throw new TypeError('saveMemory must be a function, and needs memory')
    if (tick !== undefined && !(tick.hz > 0 && tick.hz <= 120 && typeof tick.run === 'function'))
      throw new TypeError('tick needs a function run, and hz of up to 120')
    for (const name of this.signalHandlers.keys()) {
      const schema = this.signals.get(name)
      if (!schema) throw new TypeError(`onSignal has "${name}": add it to signals`)
      if ('relayed' in schema) throw new TypeError(`the signal "${name}" is relayed, so it cannot have a handler`)
    }
  }

  #checkNames(): void {
    for (const name of [...this.calls.keys(), ...this.queries.keys()]) {
      if (/^(kv|baton)\./.test(name))
        throw new TypeError(`rename "${name}": methods that begin with kv. or baton. are Baton's own`)
    }
    for (const name of this.queries.keys()) {
      if (this.calls.has(name)) throw new TypeError(`"${name}" is both a call and a query: rename one of them`)
    }
    for (const name of this.inputs.keys()) {
      if (!this.alarms.has(name) && !this.tasks.has(name))
        throw new TypeError(`inputs has "${name}", which is neither an alarm nor a task`)
    }
  }
}

// The built-in properties of Tx and TaskContext. A collection cannot have one of these names, because it becomes a
// property of the same objects.
const reservedNames = new Set(
  (
    'state session identity claims member sender traceparent signal task fence push to send setAlarm cancelAlarm ' +
    'memory peekMemory sendSignal members startTask cancelTask expel destroy key attempt idempotencyKey resume emit checkpoint output call ' +
    'stream streams setListing shortenTTL steps resolve step all commit waitFor sleep hasReached'
  ).split(' '),
)

function indexCollections(collections: Record<string, Collection> = {}): Map<string, Collection> {
  for (const [name, collection] of Object.entries(collections)) {
    checkName('collection', name)
    if (name.length > 60) throw new TypeError(`the name of the collection "${name}" exceeds 60 characters`)
    if (reservedNames.has(name))
      throw new TypeError(`"${name}" is a member of tx or of a task's context: rename the collection`)
    if (!(collection instanceof Collection))
      throw new TypeError(`the collection "${name}" is not a result of list() or map()`)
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

function indexSchemas(noun: string, schemas: Schemas = {}): Map<string, Schema> {
  for (const [name, schema] of Object.entries(schemas)) {
    checkName(noun, name)
    if (!isSchema(schema))
      throw new TypeError(`the ${noun} "${name}" is neither a Standard Schema nor a result of shape()`)
  }
  return new Map(Object.entries(schemas))
}

/**
 * Declares a type of session. It throws a TypeError for an invalid name or TTL, or a default that is not JSON.
 *
 * Values are JSON: null, booleans, strings, finite numbers, and arrays and plain objects of those. Any other value
 * fails with a TypeError that names its place. A property that is undefined is left out, and an item cannot be
 * undefined. An integer from a handler in Go or Python that a number would round arrives as a bigint: convert it to a
 * string before you store it.
 *
 * If two types send messages to each other, give those handlers a body in braces, so that the compiler can infer their
 * types.
 */
export function defineSession<
  S extends object = {},
  C extends Record<string, Collection> = {},
  Topics extends Schemas = Schemas,
  Inputs extends Schemas = {},
  Alarms extends string = never,
  Tasks extends string = never,
  Calls = {},
  Queries = {},
  Signals extends Schemas = {},
  Presence = Schema<any>,
  M = undefined,
  StreamNames extends string = never,
  StreamOptions = {},
  Streams = {},
>(
  definition: Definition<
    S,
    C,
    Topics,
    Inputs,
    Alarms,
    Tasks,
    Calls,
    Queries,
    Signals,
    Presence,
    M,
    StreamNames,
    StreamOptions,
    Streams
  > &
    Lifetime,
): SessionType<{
  state: S
  collections: C
  calls: Calls
  queries: Queries
  topics: { [Name in keyof Topics]: Parsed<Topics[Name]> }
  tasks: Tasks
  signals: Signals
  presence: Accepted<Presence>
  memory: M
  streams: StreamTypes<Streams>
}> {
  return new SessionType(definition)
}
