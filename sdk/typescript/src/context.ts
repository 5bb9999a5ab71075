// What handlers and tasks get: `view`, `tx` and a task's context.

import type { AnyType, Arguments, Calls, TaskOutput } from './client/types.js'
import type { ListReader, Readers, Writers } from './collections.js'
import type { Stream, StreamEnd, StreamInfo, TaskStream } from './streams/types.js'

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

/** What the function of a step gets. */
export interface StepContext {
  /** The same in all attempts of the step, and different for each step. Pass it to services that deduplicate. */
  readonly idempotencyKey: string
  /** Aborts when the step times out, the task is cancelled, or the connection to its node ends. The result is then dropped. */
  readonly signal: AbortSignal
}

export type StepFunction<Result = unknown> = (step: StepContext) => Result
export type NamedStep = readonly [name: string, run: StepFunction]

/** What a task has recorded about a step or a wait. `ok` is true if the step has a result, or the wait a value. */
export type StepOutcome<Value = any> = (
  { readonly ok: true; readonly value: Value } | { readonly ok: false; readonly value?: undefined }
) & {
  /** The last error of a step that has failed for good. */
  readonly error?: { readonly code: string; readonly message: string }
  /** Is set for a wait or a sleep whose time has passed. */
  readonly timedOut?: true
  /** Is set for the wait in which the task is, and for a step that will be tried again. */
  readonly pending?: true
}

/** A user of a session with all its tabs, or one anonymous tab. */
export interface Member {
  /** Unique within the session, and the same in all sessions for a user. For most users it equals `identity`. */
  readonly id: string
  /** The user's name, or the empty string. */
  readonly identity: string
}

/** The member that makes a request, and the id of its tab. `tab` is empty for a request over HTTP that names no tab. */
export interface Caller extends Member {
  readonly tab: string
}

/** All tabs of a member, one tab, or the id of either. A `Caller` stands for its member. */
export type Recipient = Member | { readonly tab: string } | string

/** The names that a session type declares, each with the type of the values that a handler passes. */
export interface Declared {
  topics: object
  alarms: object
  tasks: object
  signals: object
  streams: object
  memory: unknown
}

/** Accepts all names and values. It is the default, so that a function with a `Tx<State>` takes the `tx` of any type. */
export interface Undeclared {
  topics: any
  alarms: any
  tasks: any
  signals: any
  streams: any
  memory: any
}

type AnyStream<Streams> = 0 extends 1 & Streams ? Stream : Streams[keyof Streams]
type NameIn<Values> = keyof Values & string
type Optional<Value, Rest extends unknown[] = []> = undefined extends Value
  ? [value?: Value, ...Rest]
  : [value: Value, ...Rest]

/** The session as a query sees it. It has a property for each of the collections in `C`. */
export type View<S, C = {}, D extends Declared = Undeclared> = ViewMembers<S, D> & Readers<C>

export interface ViewMembers<S, D extends Declared = Undeclared> {
  /** This run's own copy of the state. A query's changes to it are dropped. */
  readonly state: Readonly<S>
  /** The session's id, such as `cart:7`. */
  readonly session: string
  /** The caller's identity, or the empty string. */
  readonly identity: string
  /** Who has made the call, the query or a stream's message. It is undefined for a back end, a message, an alarm, a task and a hook. */
  readonly member: Caller | undefined
  /**
   * The session's members, sorted by id. With `onJoin` or `onLeave` they are those whose join has succeeded, and that have not left. Otherwise they
   * are those that are attached at this moment.
   */
  readonly members: readonly Member[]
  /** The handler's span as a W3C traceparent, if the node traces. Make it the parent of your own spans. */
  readonly traceparent?: string | undefined
  /** Aborts when the node no longer waits for the result. */
  readonly signal: AbortSignal
  /** Returns the progress of a task, or undefined if it is not running. */
  task<Checkpoint = unknown>(name: NameIn<D['tasks']>, options?: Keyed): TaskProgress<Checkpoint> | undefined
  /** Returns the values of a task's pushes so far. They are kept until the handler that ends the task has returned. */
  output(name: NameIn<D['tasks']>, options?: Keyed): ListReader<TaskOutput>
  /**
   * Resolves to the outcomes of a task's steps and waits by name, as they were before this handler. A step in its first attempt is
   * missing. They are kept until the handler that ends the task has returned, so `done` and a handler that cancels can read them.
   */
  steps<Results = Record<string, any>>(
    task: NameIn<D['tasks']>,
    options?: Keyed,
  ): Promise<{ readonly [Name in keyof Results]?: StepOutcome<Results[Name]> }>
}

/** Tells apart the alarms or tasks of one handler. */
export interface Keyed {
  /** Any text of up to 256 bytes. The default is empty. */
  key?: string
}

/** When an alarm runs: after `afterMs`, or `at` a date or Unix time in milliseconds; and then every `everyMs`. */
export type AlarmOptions<Input = unknown> = Keyed & { everyMs?: number } & (
    { afterMs: number; at?: undefined } | { at: Date | number; afterMs?: undefined }
  ) &
  (undefined extends Input ? { input?: Input } : { input: Input })

export interface Pusher<Topics = any> {
  /** Sends a value with a topic, durably and in order. A topic has 1 to 64 letters, digits and any of `_.-`. */
  push<Name extends NameIn<Topics>>(topic: Name, ...value: Optional<Topics[Name]>): void
}

export interface Signaller<Signals = any> {
  /** Sends a value of up to 32 KiB that skips the log. It is not durable: a client gets it once or never. */
  sendSignal<Name extends NameIn<Signals>>(name: Name, ...value: Optional<Signals[Name]>): void
}

/** What a tick and a signal handler get. They have no transaction, so a crash loses what they change. */
export interface Live<D extends Declared = Undeclared> extends Signaller<D['signals']> {
  readonly session: string
  /** The session's memory. Read this property in each run, because the memory may have been built again. */
  readonly memory: D['memory']
  /** The members that are connected at this moment, with one entry for each tab. */
  readonly members: readonly Caller[]
  /** Sends signals to one member or tab. */
  to(recipient: Recipient): Signaller<D['signals']>
  /**
   * Runs one of the session's `calls`, also an internal one, and so commits. Calls run in order, each at most once. It rejects with an
   * AppError: that of the handler; `too_many` if 30 calls wait; or `client_gone` if the app has lost the session, and the outcome is unknown.
   */
  call(name: string, input?: unknown): Promise<any>
}

/** The session that a message opens. */
export interface NewSession {
  /** The user to whom it belongs. */
  identity?: string
}

export interface SendOptions {
  /** Opens the receiver if it does not exist, unless its id is from `create`. */
  open?: boolean | NewSession
}

/** Has a function for each call of another session, which sends it a message. */
export type Messages<T extends AnyType> = 0 extends 1 & Calls<T>
  ? any
  : {
      readonly [Name in keyof T['types']['calls']]: (
        ...input: Input<Arguments<T['types']['calls'][Name], never>>
      ) => void
    }
type Input<A extends unknown[]> = A extends [unknown, ...unknown[]] ? [input: A[0]] : [input?: A[0]]

/** A transaction. Its effects are committed together when the handler returns, and dropped if it throws. */
export type Tx<S, C = {}, D extends Declared = Undeclared> = TxMembers<S, D> & Writers<C>

export interface TxMembers<S, D extends Declared = Undeclared>
  extends ViewMembers<S, D>, Pusher<D['topics']>, Signaller<D['signals']> {
  /** Change fields in place, or assign them. Assigning undefined deletes the key, so the default applies again. */
  readonly state: S
  /**
   * The session's memory, for a change, which `saveMemory` commits with this run. If the run then throws or exceeds a limit, the
   * memory is built again from the state.
   */
  readonly memory: D['memory']
  /** Returns the memory for reading. Use it for the checks before a handler may throw. */
  peekMemory(): D['memory']
  readonly fence: Fence
  /** The id of the session that has sent the message that this handler runs. Otherwise it is undefined. */
  readonly sender: string | undefined
  /** Makes private pushes, which only the recipient can read: `tx.to(member).push('hand', cards)`. */
  to(recipient: Recipient): Pusher<D['topics']> & Signaller<D['signals']>
  /**
   * Sends messages, which run calls of the session `id`: `tx.send(lobby, 'lobby:main').finished(score)`. A message takes effect
   * once and in order, after this transaction, or else returns to `onFailure`. Its reply is dropped.
   */
  send<T extends AnyType>(type: T, id: string, options?: SendOptions): Messages<T>
  /** Sends messages to a session whose type this app does not import: `tx.send<typeof lobby>('lobby:main')`. */
  send<T extends AnyType = AnyType>(id: string, options?: SendOptions): Messages<T>
  /** Runs the alarm handler `name` later. It replaces the alarm with the same name and key. */
  setAlarm<Name extends NameIn<D['alarms']>>(name: Name, options: AlarmOptions<D['alarms'][Name]>): void
  cancelAlarm(name: NameIn<D['alarms']>, options?: Keyed): void
  /** Starts a task. If a task with this name and key is running, the request fails with `task_running`. */
  startTask<Name extends NameIn<D['tasks']>>(name: Name, ...input: Optional<D['tasks'][Name], [options?: Keyed]>): void
  /** Cancels a task, and returns whether it was running. Its `done` handler does not run. */
  cancelTask(name: NameIn<D['tasks']>, options?: Keyed): boolean
  /**
   * Ends a task's wait or sleep with a value of up to 1008 KiB, by default null. The task need not be waiting yet. The request fails
   * with `wait_ended` if the wait was resolved or has timed out, or if the task is not running. The handler cannot catch that.
   */
  resolve(task: NameIn<D['tasks']>, wait: string, value?: unknown, options?: Keyed): void
  /** Returns a stream, or undefined if it is not open. If the type has several streams, a check of `name` gives it its type. */
  stream(id: string): AnyStream<D['streams']> | undefined
  /** The session's open streams. */
  readonly streams: readonly AnyStream<D['streams']>[]
  /**
   * Puts a user out who has come by a login. With the commit, the user's attachments end, and get no push of this handler.
   * The user's next request asks `authorize` again, so also change the state from which that decides. Tickets stay valid.
   * The session's listing loses the user's tag.
   */
  expel(user: string | Member): void
  /**
   * Replaces the session's listing, or removes it if it has no tags. Lists do not ask `authorize`, so remove a user's tag when
   * you withdraw the user's access. `expel` does that, unless the handler sets the tag again afterwards.
   */
  setListing(listing: Listing): void
  /** Deletes the session. */
  destroy(): void
}

/** How a session appears in `client.list`. Beyond its limits, the request fails with `too_many` or `value_too_large`. */
export interface Listing {
  /** Up to 32 tags of 1 to 261 bytes. The user ada may list the tag `user:ada`. Only back ends may list other tags. */
  tags: readonly string[]
  /** A safe integer, such as `Date.now()`. A list begins with the highest. The default is 0. */
  order?: number
  /** Up to 1 KiB of JSON. Whoever may list one of the tags can read it. */
  summary?: unknown
}

/** The transaction of `migrate`. */
export type MigrationTx<C = {}, D extends Declared = Declared> = Tx<Record<string, any>, C, D> & {
  /** Gives the session the `ttlSeconds` of its type, even if its own TTL is longer. */
  shortenTTL(): void
}

/** One attempt of a task. It runs beside the session, which may change between any two of its reads. */
export type TaskContext<Checkpoint = any, S = unknown, C = {}, Outgoing = any> = TaskMembers<Checkpoint, S, Outgoing> &
  Readers<C>

type ResultOf<Step> = Step extends readonly [string, StepFunction<infer Result>] ? Awaited<Result> : never

export interface TaskMembers<Checkpoint, S, Outgoing = any> {
  readonly session: string
  readonly key: string
  readonly identity: string
  /** Counts from 1, and again for each step. */
  readonly attempt: number
  /** The same for all attempts. Pass it to services that deduplicate. */
  readonly idempotencyKey: string
  /** The attempt's span as a W3C traceparent, if the node traces. */
  readonly traceparent?: string | undefined
  /** Aborts when the task is cancelled, times out or begins a wait, or the connection to its node ends. The result is then dropped. */
  readonly signal: AbortSignal
  /** The last checkpoint of the earlier attempts, if any. A step's checkpoint ends with that step. */
  readonly resume: Checkpoint | undefined
  /**
   * Pushes a value of up to 1008 KiB to the session's clients, with the task's name as the topic. The session keeps it until the task
   * has ended. It resolves before the commit, so that values which follow each other within 50 ms share one.
   */
  emit(value: unknown): Promise<void>
  /** Returns the values of a task's pushes that are committed, also those of earlier attempts. */
  output(name: string, options?: Keyed): ListReader<TaskOutput>
  /**
   * Runs a handler of the session, also an internal one, after the earlier outputs. It takes effect once, but a later attempt
   * makes its own calls. It rejects with the handler's AppError, or with `task_superseded` if the task was cancelled or a later attempt has begun.
   */
  call(name: string, input?: unknown): Promise<any>
  /** Saves progress for later attempts, and resolves when it is committed. */
  checkpoint(value: Checkpoint): Promise<void>
  /** Returns a stream, by the id that a handler has passed to the task. Only handlers can close it. */
  stream(id: string): TaskStream<Outgoing, Checkpoint>
  /** Resolves to a copy of the session's present state. */
  state(): Promise<S>
  /**
   * Runs a step of a workflow, and resolves to its result once that is committed. When the task runs again, after a wait, a crash or a
   * deploy, it gets the same result, and `run` is not called. The result is JSON of up to 1008 KiB, or undefined. The name has 1 to 256
   * bytes, and differs from those of the task's other steps and waits.
   *
   * `run` is called at least once. The task's `attempts`, `backoffMs` and `timeoutMs` apply to each step. After the last attempt, the
   * step rejects with an AppError that has only the code and the message of the error. Uncaught, it ends the task without a retry.
   *
   * Await each step and wait before the next begins. Before the last of them, read, call and emit only inside steps. Otherwise the task
   * ends with `step_misuse`. If the attempt ends first, as before a retry, the promise never settles.
   */
  step<Result>(name: string, run: StepFunction<Result>): Promise<Awaited<Result>>
  /**
   * Runs up to 1,000 steps together, and resolves to their results when all have ended. A step that fails is retried without the
   * others. It rejects like the first step in the list that has failed for good. These steps cannot emit, send or save checkpoints.
   */
  all<Steps extends readonly NamedStep[] | []>(
    steps: Steps,
  ): Promise<{ -readonly [Index in keyof Steps]: ResultOf<Steps[Index]> }>
  /**
   * Is a step that runs a handler of the session, also an internal one, and resolves to its reply. The handler takes effect once,
   * however often the task runs. An AppError of the handler fails the step without a retry.
   */
  commit<Reply = any>(name: string, call: string, input?: unknown): Promise<Reply>
  /**
   * Resolves to the value that a handler gives to `tx.resolve`, before or during the wait, or to undefined after the timeout of up to
   * ten years. Nothing checks the value's type. The attempt ends here, and no `finally` runs. When the wait has ended, the task runs
   * again from its start.
   */
  waitFor<Value = unknown>(name: string, options: { timeoutMs: number }): Promise<Value | undefined>
  /** Is `waitFor` without a value: the task continues after `ms`, or when a handler resolves the name. */
  sleep(name: string, ms: number): Promise<void>
  /**
   * Whether the task had reached a step or a wait when this attempt began. With it, changed code can take the path that a running
   * workflow has taken before.
   */
  hasReached(name: string): boolean
}

/** The result of a task, or the error of its last attempt. */
export type TaskOutcome<Result> =
  | { readonly key: string; readonly result: Result; readonly error?: undefined }
  | {
      readonly key: string
      readonly result?: undefined
      readonly error: { readonly code: string; readonly message: string }
    }

/** An alarm, a task's result or a stream's end whose handler has failed, and will not be retried; or a message that has had no effect. */
export type FailedWork = {
  /** The name of the alarm, the task, the stream, or the receiver's call. */
  readonly name: string
  /** The key of the alarm or task, or the empty string. */
  readonly key: string
  readonly input: unknown
  /** The error of the handler's last run, or why the message has returned. Its message has up to 256 bytes. */
  readonly error: { readonly code: string; readonly message: string }
} & (
  | { readonly kind: 'alarm'; readonly outcome?: undefined; readonly to?: undefined }
  /** `outcome` is the argument with which `done` has failed. */
  | { readonly kind: 'task'; readonly outcome: TaskOutcome<unknown>; readonly to?: undefined }
  /** `to` is the id of the receiver. */
  | { readonly kind: 'message'; readonly outcome?: undefined; readonly to: string }
  /** `stream` and `end` are the arguments with which the hook `close` has failed. */
  | {
      readonly kind: 'stream'
      readonly outcome?: undefined
      readonly to?: undefined
      readonly stream: StreamInfo
      readonly end: StreamEnd
    }
)
