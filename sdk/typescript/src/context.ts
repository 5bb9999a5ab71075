// What handlers and tasks get: `view`, `tx` and a task's context.

import type { AnyType, Arguments, Calls, TaskOutput } from './client/types.js'
import type { ListReader, Readers, Writers } from './collections.js'
import type { Stream, StreamEnd, StreamInfo, TaskStream } from './streams/types.js'

/**
 * Values that a handler can pass to external systems, so that they can recognize a repeated or outdated run of the
 * handler.
 */
export interface Fence {
  /** A fencing token of the session: it rises with each change of owner. */
  readonly epoch: bigint
  /**
   * A key that stays the same whenever the handler runs again for the same call, occurrence of an alarm, task result or
   * failure.
   */
  readonly idempotencyKey: string
}

export interface TaskProgress<Checkpoint = unknown> {
  /** The number of attempts that have begun. */
  readonly attempts: number
  /** The number of values that were emitted up to the checkpoint. */
  readonly outputs: number
  /** The task's last checkpoint. It is set only in queries. */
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
  /** The last error of a step that has failed and will not be retried. */
  readonly error?: { readonly code: string; readonly message: string }
  /** True for a wait that has timed out, or a sleep whose time has passed. */
  readonly timedOut?: true
  /** True for a wait that has not ended yet, and for a step that will be retried. */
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

/**
 * Who gets a private push or signal: a member with all its tabs, a single tab, or the id of either. Passing a `Caller`
 * addresses all tabs of that member.
 */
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
  /**
   * The member that sent the call, query or stream message. Undefined if a back end or another session sent it, and in
   * alarms, tasks and hooks.
   */
  readonly member: Caller | undefined
  /**
   * The session's members, sorted by id. If the type has `onJoin` or `onLeave`, these are the members that have joined
   * successfully and have not left. Otherwise they are the members that are attached at this moment.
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
   * Resolves to the outcomes of a task's steps and waits by name, as they were when this handler began. A step in its
   * first attempt is not listed. The outcomes are kept until the handler that ends the task has returned, so `done` and
   * a handler that cancels can read them.
   */
  steps<Results = Record<string, any>>(
    task: NameIn<D['tasks']>,
    options?: Keyed,
  ): Promise<{ readonly [Name in keyof Results]?: StepOutcome<Results[Name]> }>
}

/** An option that distinguishes several alarms or tasks with the same name. */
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
  /**
   * Sends a signal of up to 32 KiB to clients. Unlike a push, a signal is not stored, so a client gets it at most once.
   */
  sendSignal<Name extends NameIn<Signals>>(name: Name, ...value: Optional<Signals[Name]>): void
}

/**
 * The context of a tick or a signal handler. These handlers run without a transaction, so a crash loses their unsaved
 * changes.
 */
export interface Live<D extends Declared = Undeclared> extends Signaller<D['signals']> {
  readonly session: string
  /**
   * The object that the type's `memory` function has built. Read this property anew in each handler, because the object
   * may have been rebuilt.
   */
  readonly memory: D['memory']
  /** The members that are connected at this moment, with one entry for each tab. */
  readonly members: readonly Caller[]
  /** Sends signals to one member or tab. */
  to(recipient: Recipient): Signaller<D['signals']>
  /**
   * Runs one of the session's `calls`, which may be internal, in a transaction. Use it to make a change durable. Calls
   * run in order, each at most once. The promise rejects with the handler's AppError; with `too_many` if 30 calls are
   * pending; or with `client_gone` if this app no longer runs the session, in which case the outcome is unknown.
   */
  call(name: string, input?: unknown): Promise<any>
}

/** The options for a session that `tx.send` opens because the receiver does not exist yet. */
export interface NewSession {
  /** The user to whom the new session belongs. */
  identity?: string
}

export interface SendOptions {
  /**
   * Opens the receiving session if it does not exist. An id that `client.create` has generated is never opened this
   * way.
   */
  open?: boolean | NewSession
}

/**
 * The result of `tx.send`. It has one function for each call of the receiving session, and each function sends a
 * message that runs that call.
 */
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
   * The object that the type's `memory` function has built. Accessing this property counts as changing the object, so
   * `saveMemory` runs in this transaction. If the handler then throws or exceeds a limit, the object is rebuilt from
   * the state.
   */
  readonly memory: D['memory']
  /**
   * Returns the session's `memory` object for reading only. Use it for checks that may throw: a handler that throws
   * after accessing `tx.memory` causes a rebuild.
   */
  peekMemory(): D['memory']
  readonly fence: Fence
  /** The id of the sending session, if this handler runs for a message from `tx.send`. Otherwise it is undefined. */
  readonly sender: string | undefined
  /** Makes private pushes, which only the recipient can read: `tx.to(member).push('hand', cards)`. */
  to(recipient: Recipient): Pusher<D['topics']> & Signaller<D['signals']>
  /**
   * Sends messages, which run calls of the session `id`: `tx.send(lobby, 'lobby:main').finished(score)`. A message
   * takes effect once and in order, after this transaction, or else is passed to the sender's `onFailure`. The call's
   * reply is dropped.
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
  /**
   * Returns the open stream with this id, or undefined. If the session type declares several streams, check the
   * result's `name` to narrow its TypeScript type.
   */
  stream(id: string): AnyStream<D['streams']> | undefined
  /** The session's open streams. */
  readonly streams: readonly AnyStream<D['streams']>[]
  /**
   * Disconnects a user whom `authorize` has admitted. The user's attachments end when the transaction commits, and get
   * none of this handler's pushes. The user's next request runs `authorize` again, so also change the state on which
   * `authorize` decides. Tickets stay valid. The user's tag is removed from the session's listing.
   */
  expel(user: string | Member): void
  /**
   * Sets how the session appears in `client.list`. A listing without tags removes the session from the lists of all
   * tags. `client.list` does not run `authorize`, so remove a user's tag when you withdraw the user's access. `expel`
   * does that, unless the handler sets the tag again afterwards.
   */
  setListing(listing: Listing): void
  /** Deletes the session. */
  destroy(): void
}

/** How a session appears in `client.list`. Beyond its limits, the request fails with `too_many` or `value_too_large`. */
export interface Listing {
  /** Up to 32 tags of 1 to 261 bytes. The user ada may list the tag `user:ada`. Only back ends may list other tags. */
  tags: readonly string[]
  /** The sort key: a safe integer, such as `Date.now()`. `client.list` yields the highest first. The default is 0. */
  order?: number
  /** Up to 1 KiB of JSON. Whoever may list one of the tags can read it. */
  summary?: unknown
}

/** The transaction of `migrate`. */
export type MigrationTx<C = {}, D extends Declared = Declared> = Tx<Record<string, any>, C, D> & {
  /** Gives the session the `ttlSeconds` of its type, even if its own TTL is longer. */
  shortenTTL(): void
}

/**
 * The context of one attempt of a task. A task runs concurrently with the session's handlers, so the session may change
 * between any two reads.
 */
export type TaskContext<Checkpoint = any, S = unknown, C = {}, Outgoing = any> = TaskMembers<Checkpoint, S, Outgoing> &
  Readers<C>

type ResultOf<Step> = Step extends readonly [string, StepFunction<infer Result>] ? Awaited<Result> : never

export interface TaskMembers<Checkpoint, S, Outgoing = any> {
  readonly session: string
  readonly key: string
  readonly identity: string
  /** The number of this attempt, starting at 1. In a workflow, the count restarts for each step. */
  readonly attempt: number
  /** The same for all attempts. Pass it to services that deduplicate. */
  readonly idempotencyKey: string
  /** The attempt's span as a W3C traceparent, if the node traces. */
  readonly traceparent?: string | undefined
  /** Aborts when the task is cancelled, times out or begins a wait, or the connection to its node ends. The result is then dropped. */
  readonly signal: AbortSignal
  /**
   * The last checkpoint that an earlier attempt has saved, if any. A checkpoint that was saved inside a step is dropped
   * when that step ends.
   */
  readonly resume: Checkpoint | undefined
  /**
   * Pushes a value of up to 1008 KiB to the session's clients, with the task's name as the topic. The session keeps the
   * value until the task has ended. The promise resolves before the value is committed, so that values emitted within
   * 50 ms can share one commit.
   */
  emit(value: unknown): Promise<void>
  /** Returns the values of a task's pushes that are committed, also those of earlier attempts. */
  output(name: string, options?: Keyed): ListReader<TaskOutput>
  /**
   * Runs a handler of the session, which may be internal, after the values that were emitted earlier. Each call takes
   * effect once, but a later attempt of the task may make the call again. The promise rejects with the handler's
   * AppError, or with `task_superseded` if the task was cancelled or a later attempt has begun.
   */
  call(name: string, input?: unknown): Promise<any>
  /** Saves progress for later attempts, and resolves when it is committed. */
  checkpoint(value: Checkpoint): Promise<void>
  /** Returns a stream, by the id that a handler has passed to the task. Only handlers can close it. */
  stream(id: string): TaskStream<Outgoing, Checkpoint>
  /** Resolves to a copy of the session's present state. */
  state(): Promise<S>
  /**
   * Runs a step of a workflow, and resolves to its result once that is committed. When the task runs again, after a
   * wait, a crash or a deploy, it gets the same result, and `run` is not called. The result is JSON of up to 1008 KiB,
   * or undefined. The name has 1 to 256 bytes, and differs from those of the task's other steps and waits.
   *
   * `run` is called at least once. The task's `attempts`, `backoffMs` and `timeoutMs` apply to each step. After the
   * last attempt, the step rejects with an AppError that has only the code and the message of the error. If it is not
   * caught, that error ends the task without a retry.
   *
   * Await each step or wait before you begin the next. Until the last one has ended, read, call and emit only inside
   * steps. Otherwise the task ends with `step_misuse`. If the attempt ends during the step, for example to be retried,
   * the promise never settles.
   */
  step<Result>(name: string, run: StepFunction<Result>): Promise<Awaited<Result>>
  /**
   * Runs up to 1,000 steps concurrently, and resolves to their results when all have ended. A step that fails is
   * retried without the others. If steps fail permanently, the promise rejects with the error of the first such step in
   * the list. These steps cannot emit, send or save checkpoints.
   */
  all<Steps extends readonly NamedStep[] | []>(
    steps: Steps,
  ): Promise<{ -readonly [Index in keyof Steps]: ResultOf<Steps[Index]> }>
  /**
   * Runs the session's handler `call`, which may be internal, as a workflow step, and resolves to the handler's reply.
   * The handler takes effect once, however often the task runs. An AppError of the handler fails the step without a
   * retry.
   */
  commit<Reply = any>(name: string, call: string, input?: unknown): Promise<Reply>
  /**
   * Resolves to the value that a handler gives to `tx.resolve`, before or during the wait, or to undefined after the timeout of up to
   * ten years. Nothing checks the value's type. The attempt ends here, and no `finally` runs. When the wait has ended, the task runs
   * again from its start.
   */
  waitFor<Value = unknown>(name: string, options: { timeoutMs: number }): Promise<Value | undefined>
  /**
   * Pauses the task as `waitFor` does. The task continues after `ms` milliseconds, or earlier if a handler passes
   * `name` to `tx.resolve`.
   */
  sleep(name: string, ms: number): Promise<void>
  /**
   * Reports whether an earlier attempt has reached the step or wait `name`. After you change a workflow's code, use
   * this to keep running workflows on the path that they have already taken.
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

/**
 * The argument of `onFailure`. It describes an alarm, a task's `done` or a stream's `close` that has failed and will
 * not be retried, or a message to another session that has had no effect.
 */
export type FailedWork = {
  /** The name of the alarm, the task, the stream, or the receiver's call. */
  readonly name: string
  /** The key of the alarm or task, or the empty string. */
  readonly key: string
  readonly input: unknown
  /**
   * The error of the handler's last run, or the reason why a message has had no effect. `error.message` has up to 256
   * bytes.
   */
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
