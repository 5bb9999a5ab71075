// The types of the first argument of handlers and tasks: a query's `view`, a transaction's `tx`, and a task's context.

import type { AnyType, Arguments, Calls, TaskOutput } from './client/types.js'
import type { ListReader, Readers, Writers } from './collections.js'
import type { Claims } from './authorize.js'
import type { Stream, StreamEnd, StreamInfo, TaskStream } from './streams/types.js'

/**
 * Values that a handler can pass to external systems, so that they can recognize a repeated or outdated run of the
 * handler.
 */
export interface Fence {
  /**
   * A fencing token: a number that rises whenever another node takes over the session. An external system can use it to
   * reject writes from an outdated run of a handler.
   */
  readonly epoch: bigint
  /**
   * A key that stays the same whenever the handler runs again for the same call, occurrence of an alarm, task result or
   * failure.
   */
  readonly idempotencyKey: string
}

export interface TaskProgress<Checkpoint = unknown> {
  /** How many times the task has been started, including retries. */
  readonly attempts: number
  /** How many values the task had passed to `emit` when it saved its last checkpoint. */
  readonly outputs: number
  /**
   * The progress that the task has last saved with `checkpoint`, if any. Only queries get it; in other handlers it is
   * undefined.
   */
  readonly checkpoint: Checkpoint | undefined
}

/** The argument of the function that runs a workflow step. */
export interface StepContext {
  /** The same in all attempts of the step, and different for each step. Pass it to services that deduplicate. */
  readonly idempotencyKey: string
  /** Aborts when the step times out, the task is cancelled, or the connection to its node ends. The result is then dropped. */
  readonly signal: AbortSignal
}

export type StepFunction<Result = unknown> = (step: StepContext) => Result
export type NamedStep = readonly [name: string, run: StepFunction]

/**
 * The recorded outcome of a task's `step`, `waitFor` or `sleep`. `ok` is true if the step has succeeded, or if a
 * handler has ended the wait with `tx.resolve`. `value` is then the result.
 */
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

/**
 * A participant in a session: either a logged-in user, however many browser tabs the user has connected, or a single
 * anonymous tab.
 */
export interface Member {
  /**
   * The member's id, unique within the session. A user's id is the same in all sessions: it equals `identity`, with
   * another ~ in front if that begins with ~. An anonymous member has the id of its tab.
   */
  readonly id: string
  /** The user's name, or '' if the member is anonymous. */
  readonly identity: string
}

/**
 * The session member that makes a request. `tab` is the id of the browser tab that sent the request, or '' for an HTTP
 * request that carries no tab id. You may show it to others.
 */
export interface Caller extends Member {
  readonly tab: string
}

/**
 * Who gets a private push or signal: a member with all its tabs, a single tab, or the id of either. Passing a `Caller`
 * addresses all tabs of that member.
 */
export type Recipient = Member | { readonly tab: string } | string

/**
 * What the compiler knows about a session type: the names of its push topics, alarms, tasks, signals and streams, each
 * with the type of its values, and the type of its `memory` object.
 */
export interface Declared {
  topics: object
  alarms: object
  tasks: object
  signals: object
  streams: object
  memory: unknown
}

/**
 * The default for the type parameter `D` of `Tx`, `View` and `Live`. It turns off the compiler's checks of push topics,
 * alarms, tasks, signals and streams, so that a helper function with a parameter `Tx<State>` accepts the `tx` of any
 * session type with that state.
 */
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
  /** The handler's private copy of the session's state. If a query changes the copy, the changes are discarded. */
  readonly state: Readonly<S>
  /** The session's id, such as `cart:7`. */
  readonly session: string
  /** The name of the user on whose behalf the handler runs, or '' if there is none, as for an anonymous caller. */
  readonly identity: string
  /** The verified claims of the token with which `member` is connected, such as roles. Without a member it is `{}`. */
  readonly claims: Claims
  /**
   * The member that sent the call, query or stream message. Undefined if a back end or another session sent it, and in
   * alarms, tasks and hooks.
   */
  readonly member: Caller | undefined
  /**
   * The session's members, sorted by id. If the type has `onJoin` or `onLeave`, these are the members that have joined
   * successfully and have not left. Otherwise they are the members that are connected at this moment.
   */
  readonly members: readonly Member[]
  /** The handler's span as a W3C traceparent, if the node traces. Make it the parent of your own spans. */
  readonly traceparent?: string | undefined
  /** Aborts when the node no longer waits for the result. */
  readonly signal: AbortSignal
  /** Returns the progress of a task, or undefined if it is not running. */
  task<Checkpoint = unknown>(name: NameIn<D['tasks']>, options?: Keyed): TaskProgress<Checkpoint> | undefined
  /**
   * Returns a reader for the values that the task `name` has emitted so far. The values are deleted once the task's
   * `done` handler, or a handler that cancels the task, has returned.
   */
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
  /** Distinguishes alarms or tasks that have the same name: any text of up to 256 bytes. The default is ''. */
  key?: string
}

/** When an alarm runs: after `afterMs`, or `at` a date or Unix time in milliseconds; and then every `everyMs`. */
export type AlarmOptions<Input = unknown> = Keyed & { everyMs?: number } & (
    { afterMs: number; at?: undefined } | { at: Date | number; afterMs?: undefined }
  ) &
  (undefined extends Input ? { input?: Input } : { input: Input })

export interface Pusher<Topics = any> {
  /**
   * Sends a value to clients under a topic. Pushes are stored with the transaction, and arrive in order. A topic has 1
   * to 64 letters, digits and any of `_.-`.
   */
  push<Name extends NameIn<Topics>>(topic: Name, ...value: Optional<Topics[Name]>): void
}

export interface Signaller<Signals = any> {
  /**
   * Sends a signal of up to 32 KiB to clients. Unlike a push, a signal is not stored, so a client gets it at most once.
   * A transaction sends up to 128 signals, after its commit.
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
  /** Returns an object whose `sendSignal` reaches only `recipient`: one member of the session, or one browser tab. */
  to(recipient: Recipient): Signaller<D['signals']>
  /**
   * Runs one of the session's `calls`, even one marked `internal`, in a transaction. Use it to make a change durable.
   * Calls run in order, each at most once. The promise rejects with the handler's AppError; with `too_many` if 30 calls
   * are pending; or with `client_gone` if this app no longer runs the session, in which case the outcome is unknown.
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
  /**
   * The session's state. Change its fields in place, or assign them. Assigning undefined deletes the stored value, so
   * the field has its declared default again.
   */
  readonly state: S
  /**
   * The object that the type's `memory` function has built. Accessing this property counts as changing the object, so
   * `saveMemory` runs in this transaction. If the handler then throws or exceeds a limit, the object is rebuilt from
   * the state.
   */
  readonly memory: D['memory']
  /**
   * Returns the session's `memory` object for reading only. Use it for checks that may throw: a handler that throws
   * after accessing `tx.memory` causes the object to be discarded and rebuilt from the stored state.
   */
  peekMemory(): D['memory']
  readonly fence: Fence
  /** The id of the sending session, if this handler runs for a message from `tx.send`. Otherwise it is undefined. */
  readonly sender: string | undefined
  /** Makes private pushes, which only the recipient can read: `tx.to(member).push('hand', cards)`. */
  to(recipient: Recipient): Pusher<D['topics']> & Signaller<D['signals']>
  /**
   * Sends messages, which run calls of the session `id`: `tx.send(lobby, 'lobby:main').finished(score)`. Messages are
   * delivered once and in order, after this transaction has committed. A message that is undeliverable or refused is
   * passed to the sender's `onFailure`. The call's reply is dropped.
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
   * Wakes `task` from its `waitFor` or `sleep` named `wait`. `waitFor` returns `value`, which has up to 1008 KiB and is
   * null by default. The task need not be waiting yet. The request fails with `wait_ended` if the wait was already
   * resolved or has timed out, or if the task is not running. While the task is in another wait, it fails with
   * `other_wait`, unless `early` is set. The handler cannot catch these errors, because `resolve`, `startTask` and
   * `cancelTask` take effect in their order after it has returned.
   */
  resolve(task: NameIn<D['tasks']>, wait: string, value?: unknown, options?: Keyed & { early?: boolean }): void
  /**
   * Returns the open stream with this id, or undefined. If the session type declares several streams, check the
   * result's `name` to narrow its TypeScript type.
   */
  stream(id: string): AnyStream<D['streams']> | undefined
  /** The session's open streams. */
  readonly streams: readonly AnyStream<D['streams']>[]
  /**
   * Disconnects a user whom `authorize` has admitted. The user's clients are disconnected when the transaction commits,
   * and get none of this handler's pushes. The user's next request runs `authorize` again, so also change the state on
   * which `authorize` decides. A user who holds the session's ticket (its access secret) can still use that. The tag
   * `user:NAME` is removed from the session, so `client.list` no longer finds the session under that tag.
   */
  expel(user: string | Member): void
  /**
   * Sets the tags under which `client.list` finds this session, and the sort key and summary that it returns. With no
   * tags, no search by tag finds the session. `client.list` does not run `authorize`, so remove the tag `user:NAME`
   * when you withdraw that user's access. `expel` removes the tag too, unless the handler sets it again afterwards.
   */
  setListing(listing: Listing): void
  /** Deletes the session, after the `close` hooks of its open streams have run. Its alarms and tasks are dropped. */
  destroy(): void
}

/**
 * How a session appears in `client.list`. If a field exceeds its limit, the request that calls `tx.setListing` fails
 * with `too_many` or `value_too_large`.
 */
export interface Listing {
  /**
   * The tags under which `client.list` finds the session: up to 32 tags of 1 to 261 bytes. The user ada may list the
   * tag `user:ada`. Only back ends may list other tags.
   */
  tags: readonly string[]
  /** The sort key: a safe integer, such as `Date.now()`. `client.list` yields the highest first. The default is 0. */
  order?: number
  /**
   * A value that `client.list` returns with the session, such as a title: up to 1 KiB of JSON. Anyone who may list one
   * of the session's tags can read it.
   */
  summary?: unknown
}

/** The `tx` of the `migrate` hook, which converts a session's stored data from an older `stateVersion`. */
export type MigrationTx<C = {}, D extends Declared = Declared> = Tx<Record<string, any>, C, D> & {
  /**
   * Sets the session's time to live to the `ttlSeconds` that its type now declares. Without this call, an existing
   * session keeps a longer time to live.
   */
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
  /**
   * A key that is the same in all attempts of this task. Pass it to external services, so that they can ignore repeated
   * requests.
   */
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
  /**
   * Returns a reader for the values that the task `name` has emitted, including in earlier attempts. Only committed
   * values are visible.
   */
  output(name: string, options?: Keyed): ListReader<TaskOutput>
  /**
   * Runs the session's call or query `name`, even one marked `internal`, and resolves to its reply. The handler runs
   * after the task's earlier `emit` calls have been applied. Each call takes effect once, but a later attempt of the
   * task may make the call again. The promise rejects with the handler's AppError, or with `task_superseded` if the
   * task was cancelled or a later attempt has begun.
   */
  call(name: string, input?: unknown): Promise<any>
  /** Saves progress for later attempts, and resolves when it is committed. */
  checkpoint(value: Checkpoint): Promise<void>
  /**
   * Returns an object through which the task sends messages on a client's open stream. `id` is the stream's id, which a
   * handler must pass to the task. A task cannot close a stream.
   */
  stream(id: string): TaskStream<Outgoing, Checkpoint>
  /** Resolves to a copy of the session's present state. */
  state(): Promise<S>
  /**
   * Runs a step of a workflow, and resolves to its result once that is committed. When the task runs again, after a
   * wait, a crash or a deploy, it gets the same result, and `run` is not called. The result is JSON of up to 1008 KiB,
   * or undefined. The name has 1 to 256 bytes, and differs from those of the task's other steps and waits.
   *
   * `run` is called at least once. The task's `backoffMs` and `timeoutMs` apply to each step. It is retried until it
   * succeeds, throws a PermanentError or an AppError, or has used the `attempts` that you give it. The step then rejects
   * with an AppError that has only the code and the message of the error. If it is not caught, that error ends the task.
   *
   * Await each step or wait before you begin the next. Until the task's last step or wait has ended, read the session
   * and use `call` and `emit` only inside steps. Otherwise the task is held: it pauses until you deploy code that can
   * continue it, or an operator retries it. If the attempt ends during the step, for example to be retried, the promise
   * never settles.
   */
  step<Result>(name: string, run: StepFunction<Result>, options?: { attempts?: number }): Promise<Awaited<Result>>
  /**
   * Runs up to 1,000 steps concurrently, and resolves to their results when all have ended. A step that fails is
   * retried without the others. If steps fail permanently, the promise rejects with the error of the first such step in
   * the list. These steps cannot emit, send or save checkpoints.
   */
  all<Steps extends readonly NamedStep[] | []>(
    steps: Steps,
  ): Promise<{ -readonly [Index in keyof Steps]: ResultOf<Steps[Index]> }>
  /**
   * Runs the session's handler `call`, even one marked `internal`, as the workflow step `name`, and resolves to the
   * handler's reply. The handler takes effect once, however often the task runs. An AppError of the handler fails the
   * step without a retry.
   */
  commit<Reply = any>(name: string, call: string, input?: unknown): Promise<Reply>
  /**
   * Pauses the task until a handler calls `tx.resolve` for the wait `name`, and resolves to the value that the handler
   * passed, whose type is not checked. The handler may also do so before the wait begins. Resolves to undefined after
   * `timeoutMs`, which may be up to ten years.
   *
   * To pause, the task's function is abandoned here, without running `finally` blocks. When the wait has ended, the
   * function runs again from its start, and completed steps return their recorded results.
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
 * not be retried, or a message to another session that could not be delivered or was refused.
 */
export type FailedWork = {
  /**
   * The name of the alarm, task or stream that has failed. For a message from `tx.send`, the name of the call that it
   * should have run.
   */
  readonly name: string
  /** The `key` option with which the alarm was set or the task was started, or '' if there was none. */
  readonly key: string
  readonly input: unknown
  /**
   * The error of the handler's last run, or the reason why a message to another session was undeliverable or refused.
   * `error.message` has up to 256 bytes.
   */
  readonly error: { readonly code: string; readonly message: string }
} & (
  | { readonly kind: 'alarm'; readonly outcome?: undefined; readonly to?: undefined }
  /** A task's `done` handler has failed. `outcome` is the task's result or error, as it was passed to `done`. */
  | { readonly kind: 'task'; readonly outcome: TaskOutcome<unknown>; readonly to?: undefined }
  /** A message from `tx.send` was undeliverable or refused. `to` is the id of the session to which it was sent. */
  | { readonly kind: 'message'; readonly outcome?: undefined; readonly to: string }
  /** A stream's `close` hook has failed. `stream` and `end` are the arguments that the hook got. */
  | {
      readonly kind: 'stream'
      readonly outcome?: undefined
      readonly to?: undefined
      readonly stream: StreamInfo
      readonly end: StreamEnd
    }
)
