import { runAttempt } from './attempt.js'
import { applyChanges, type State, toState } from './cache.js'
import { Cancellation } from './cancellation.js'
import type { SessionType } from './define.js'
import type { Fetch } from './edits.js'
import { AppError, RefusedError, toFailure } from './errors.js'
import { withMember } from './json.js'
import { isAuthorization, runAuthorization } from './authorize-run.js'
import type { Lease } from './memories.js'
import type { Memory } from './memory.js'
import type { Sender } from './outbox.js'
import { encodeResult } from './outcome.js'
import {
  type Failure,
  maxMessageBytes,
  type NodeMessage,
  type Page,
  type RunMessage,
  type StepNotes,
  type TaskMessage,
} from './protocol.js'
import { LimitError } from './refusals.js'
import { Rooms } from './rooms.js'
import { runHandler } from './run.js'
import type { Runtime } from './runtime.js'
import { TaskRequests } from './task-requests.js'
import { Usage } from './usage.js'

const noState = toState({})

/** The kinds of handler runs whose error is returned to a caller. */
const requestKinds = new Set(['call', 'query', 'stream_open', 'stream_message', 'stream_end'])

const toAppError = (failure: Failure | undefined, isOwn = false) =>
  failure && new (isOwn ? AppError : RefusedError)(failure.code, failure.message)

/**
 * Executes the work that one node sends to this app: handler runs, tasks, and rooms (a session's ticks and signal
 * handlers).
 */
export class Dispatcher {
  readonly rooms: Rooms
  readonly #usage: Usage
  readonly #active = new Map<number, Cancellation>()
  readonly #leases = new Map<number, Lease>() // each active handler run's hold on its session's `memory` object, by run id
  // The callbacks that wait for a response of the node, by the id of the run or task. Each has at most one request
  // pending.
  readonly #pending = new Map<number, (error?: Error, page?: Page) => void>()

  /** `onIdle` is called whenever the last active run or task ends. */
  constructor(
    private readonly runtime: Runtime,
    private readonly outbox: Sender,
    private readonly onIdle: () => void,
  ) {
    this.#usage = new Usage(outbox)
    this.rooms = new Rooms(runtime, outbox, this.#usage)
  }

  get idle(): boolean {
    return this.#active.size === 0
  }

  /** Handles a message from the node. Ignores messages about the connection itself, and those of unknown types. */
  handle(message: NodeMessage): void {
    switch (message.type) {
      case 'run':
        return this.#startRun(message)
      case 'task':
        return this.#startTask(message)
      case 'room':
        return this.rooms.start(message, this.#typeOf(message))
      case 'update':
        return this.rooms.update(message)
      case 'free':
        return this.runtime.memories.free(message)
      case 'reply':
        this.rooms.reply(message.id, message.reply, message.error)
        return this.#settle(message.id, toAppError(message.error, message.own_error), message.reply as Page)
      case 'ack':
        return this.#settle(message.id, toAppError(message.error))
      case 'page':
        return this.#settle(message.id, undefined, message)
      case 'cancel':
        return this.#cancel(message.id, 'the node no longer waits for the result')
    }
  }

  #startRun(run: RunMessage): void {
    const { cache } = this.runtime
    const state = run.state
      ? toState(run.state)
      : (cache.get(run.session, run.version) ?? (isAuthorization(run) ? noState : undefined))
    // A user who has no access must not evict a cached state.
    if (run.state && !isAuthorization(run)) cache.set(run.session, run.version, state!)
    if (!state) return this.outbox.send(`{"type":"miss","id":${run.id}}`)
    const cancellation = new Cancellation()
    this.#active.set(run.id, cancellation)
    if (run.isolate)
      this.runtime.isolated = this.runtime.isolated.then(() => this.#executeIsolated(run, state, cancellation))
    else if (run.account) this.#usage.measure(run.account, end => this.#execute(run, state, cancellation, end))
    else this.#execute(run, state, cancellation)
  }

  #startTask(message: TaskMessage): void {
    const { id } = message,
      { suspects } = this.runtime
    const [other] = suspects
    if (message.suspect && other && (message.isolate || other.isolate))
      return this.outbox.send(`{"type":"busy","id":${id}}`)
    const cancellation = new Cancellation()
    this.#active.set(id, cancellation)
    if (!message.suspect) return void this.#attempt(message, cancellation)
    suspects.add(message)
    const release = () => suspects.delete(message)
    cancellation.signal.addEventListener('abort', release)
    void this.#attempt(message, cancellation).then(release)
  }

  #cancel(id: number, why: string): void {
    this.rooms.end(id)
    const cancellation = this.#active.get(id)
    if (!cancellation) return void this.#pending.delete(id) // the handler has ended; forget any read that it left pending
    this.#end(id)
    cancellation.cancel(why)
    if (this.#pending.has(id)) this.#settle(id, cancellation.signal.reason)
  }

  cancelAll(why: string): void {
    this.rooms.endAll()
    for (const id of this.#active.keys()) this.#cancel(id, why)
    this.runtime.memories.orphan(this.outbox)
  }

  async #attempt(message: TaskMessage, cancellation: Cancellation): Promise<void> {
    const { id } = message
    if (message.isolate && !(await this.#announceStart(id, cancellation))) return
    const requests = new TaskRequests(cancellation, (type, notes, members) =>
      this.#ask(id, `${JSON.stringify({ type, id, ...notes }).slice(0, -1)},${members}}`),
    )
    const onException = (step: string, thrown: unknown) =>
      this.#logException(`step ${JSON.stringify(step)} of task`, message, thrown)
    await runAttempt(this.#typeOf(message), message, cancellation, requests, onException).then(
      reply => this.#succeed(message, withMember({ type: 'result', id, ...requests.notes }, 'reply', reply)),
      thrown => this.#fail(message, thrown, requests.notes),
    )
  }

  // Tells the node that the handler run or task `id`, which is suspected of crashing apps, begins now. If this process
  // dies, the node then knows the cause. Resolves to false if the work was cancelled.
  async #announceStart(id: number, cancellation: Cancellation): Promise<boolean> {
    if (cancellation.cancelled) return false
    this.outbox.send(`{"type":"started","id":${id}}`)
    await this.outbox.written()
    return !cancellation.cancelled
  }

  #execute(run: RunMessage, state: State, cancellation: Cancellation, onEnd?: () => void): void {
    const type = this.#typeOf(run)
    if (!type) {
      this.#fail(run, new Error(`this app does not have the type of the session ${run.session}`))
      return onEnd?.()
    }
    if (isAuthorization(run)) return void this.#executeAuthorization(type, run, state, cancellation).then(onEnd)
    runHandler(
      type,
      run,
      state,
      cancellation,
      this.#fetchFor(run.id, cancellation),
      outcome => {
        if (!outcome.ok) this.#fail(run, outcome.thrown)
        else if (
          this.#succeed(run, encodeResult(run.id, outcome)) &&
          (outcome.changes.size > 0 || outcome.effects.advance) &&
          run.next
        ) {
          this.runtime.cache.set(run.session, run.next, applyChanges(state, outcome.changes))
        }
        onEnd?.()
      },
      type.memory && run.kind !== 'query' ? this.#leaseMemory(run) : undefined,
    )
  }

  #leaseMemory(run: RunMessage): Memory {
    const lease = this.runtime.memories.lease(run, this.outbox)
    this.#leases.set(run.id, lease)
    return lease.memory
  }

  #executeAuthorization(
    type: SessionType,
    run: RunMessage,
    state: State,
    cancellation: Cancellation,
  ): Promise<unknown> {
    const { id } = run
    return runAuthorization(
      type,
      run,
      state === noState ? undefined : state,
      cancellation,
      this.#fetchFor(id, cancellation),
    ).then(
      reply => this.#succeed(run, JSON.stringify(reply ? { type: 'result', id, reply } : { type: 'miss', id })),
      thrown => this.#fail(run, thrown),
    )
  }

  // Executes a run that may have crashed an app before. If the process dies, the node blames the run that has sent
  // `started` but no `result`. So both messages are written before the next isolated run begins.
  async #executeIsolated(run: RunMessage, state: State, cancellation: Cancellation): Promise<void> {
    if (!(await this.#announceStart(run.id, cancellation))) return
    await new Promise<void>(resolve => {
      cancellation.signal.addEventListener('abort', () => resolve())
      this.#execute(run, state, cancellation, resolve)
    })
    await this.outbox.written()
  }

  // Sends the JSON text `result` of a handler or task to the node, and returns true. Returns false if the work was
  // cancelled, or if the result is too large, in which case an error is sent instead.
  #succeed(work: RunMessage | TaskMessage, result: string): boolean {
    if (!this.#active.has(work.id)) return false
    if (result.length > maxMessageBytes / 4 && Buffer.byteLength(result) + '[]'.length > maxMessageBytes) {
      this.#fail(work, new LimitError(`the reply, changes and pushes exceed ${maxMessageBytes} bytes`))
      return false
    }
    this.#sendResult(work, result)
    return true
  }

  #fail(work: RunMessage | TaskMessage, thrown: unknown, notes?: StepNotes): void {
    if (!this.#active.has(work.id)) return
    const kind = work.type === 'task' ? 'task' : work.kind
    this.#logException(kind, work, thrown)
    const error = toFailure(thrown, requestKinds.has(kind))
    this.#sendResult(work, JSON.stringify({ type: 'result', id: work.id, error, ...notes }))
  }

  #logException(kind: string, work: RunMessage | TaskMessage, thrown: unknown): void {
    if (!(thrown instanceof AppError))
      this.runtime.log.error(`baton: ${kind} ${work.name} of ${JSON.stringify(work.session)} threw:`, thrown)
  }

  // Sends the result of a handler or task to the node, and marks the work as ended. If a handler's result leaves room
  // in the message, the message also lists the sessions whose `memory` object was dropped with unsaved changes.
  #sendResult(work: RunMessage | TaskMessage, result: string): void {
    const losses = work.type === 'run' && result.length < maxMessageBytes / 4 && this.runtime.memories.takeLosses()
    this.outbox.send(losses ? `${result.slice(0, -1)},"losses":${losses}}` : result)
    this.#end(work.id)
  }

  #end(id: number): void {
    this.#active.delete(id)
    this.#leases.get(id)?.release()
    this.#leases.delete(id)
    if (this.idle) this.onIdle()
  }

  #fetchFor(id: number, cancellation: Cancellation): Fetch {
    return ({ also, ...selection }, edits, isLoad) => {
      if (cancellation.cancelled) throw cancellation.signal.reason
      const further = also ? `,"also":${JSON.stringify(also.map(select => ({ select })))}` : ''
      return this.#ask(
        id,
        `{"type":"read","id":${id},"select":${JSON.stringify(selection)}${further}${isLoad ? ',"load":true' : ''}${edits.length > 0 ? `,"edits":[${edits}]` : ''}}`,
      )
    }
  }

  // Sends a message for the run or task `id`, and waits for the node's response.
  #ask(id: number, message: string): Promise<Page> {
    return new Promise((resolve, reject) => {
      this.#pending.set(id, (error, page = {}) => (error ? reject(error) : resolve(page)))
      this.outbox.send(message)
    })
  }

  #settle(id: number, error: Error | undefined, page?: Page): void {
    const settle = this.#pending.get(id)
    this.#pending.delete(id)
    settle?.(error, page)
  }

  #typeOf({ session }: { session: string }): SessionType | undefined {
    return this.runtime.types.get(session.slice(0, Math.max(0, session.indexOf(':'))))
  }
}
