import { runAttempt } from './attempt.js'
import { applyChanges, type State, type StateCache, toState } from './cache.js'
import { Cancellation } from './cancellation.js'
import type { SessionType } from './define.js'
import { AppError, toFailure } from './errors.js'
import type { Outbox } from './outbox.js'
import { type Failure, maxMessageBytes, type RunMessage, type TaskMessage } from './protocol.js'
import { encodeResult, runHandler } from './run.js'
import type { Logger } from './serve.js'

/** The parts of an app that all of its connections share. */
export interface Runtime {
  readonly types: ReadonlyMap<string, SessionType>
  readonly cache: StateCache
  readonly log: Logger
  /** Resolves when the last of the queued isolated runs has ended. */
  isolated: Promise<void>
}

/** Executes the runs and tasks of one connection. */
export class Dispatcher {
  readonly #active = new Map<number, Cancellation>()
  readonly #pendingAcks = new Map<number, (error?: Error) => void>()

  /** `onIdle` is called whenever the last active run or task ends. */
  constructor(private readonly runtime: Runtime, private readonly outbox: Outbox, private readonly onIdle: () => void) {}

  get idle(): boolean { return this.#active.size === 0 }

  startRun(run: RunMessage): void {
    const { cache } = this.runtime
    let state = cache.get(run.session, run.version)
    if (run.state) {
      state = toState(run.state)
      cache.set(run.session, run.version, state)
    }
    if (!state) return this.outbox.send(`{"type":"miss","id":${run.id}}`)
    const cancellation = new Cancellation()
    this.#active.set(run.id, cancellation)
    if (run.isolate) this.runtime.isolated = this.runtime.isolated.then(() => this.#executeIsolated(run, state, cancellation))
    else this.#execute(run, state, cancellation)
  }

  startTask(message: TaskMessage): void {
    const { id } = message
    const cancellation = new Cancellation()
    this.#active.set(id, cancellation)
    runAttempt(this.#typeOf(message), message, cancellation, (type, value) => new Promise((resolve, reject) => {
      this.#pendingAcks.set(id, error => error ? reject(error) : resolve())
      this.outbox.send(`{"type":"${type}","id":${id},"value":${value}}`)
    })).then(
      reply => this.#succeed(message, `{"type":"result","id":${id},"reply":${reply ?? null}}`),
      thrown => this.#fail(message, thrown))
  }

  acknowledge(id: number, failure: Failure | undefined): void {
    this.#settleAck(id, failure && new AppError(failure.code, failure.message))
  }

  cancel(id: number, why: string): void {
    const cancellation = this.#active.get(id)
    if (!cancellation) return
    this.#end(id)
    cancellation.cancel(why)
    if (this.#pendingAcks.has(id)) this.#settleAck(id, cancellation.signal.reason)
  }

  cancelAll(why: string): void {
    for (const id of this.#active.keys()) this.cancel(id, why)
  }

  #execute(run: RunMessage, state: State, cancellation: Cancellation, onEnd?: () => void): void {
    const type = this.#typeOf(run)
    if (!type) {
      this.#fail(run, new Error(`this app does not have the type of the session ${run.session}`))
      return onEnd?.()
    }
    runHandler(type, run, state, cancellation, outcome => {
      if (!outcome.ok) this.#fail(run, outcome.thrown)
      else if (this.#succeed(run, encodeResult(run.id, outcome)) && outcome.changes.size > 0 && run.next) {
        this.runtime.cache.set(run.session, run.next, applyChanges(state, outcome.changes))
      }
      onEnd?.()
    })
  }

  // If the process dies, the node blames the run that has started and has no result. So both messages are
  // written before the next isolated run begins.
  async #executeIsolated(run: RunMessage, state: State, cancellation: Cancellation): Promise<void> {
    if (cancellation.cancelled) return
    this.outbox.send(`{"type":"started","id":${run.id}}`)
    await this.outbox.written()
    if (cancellation.cancelled) return
    await new Promise<void>(resolve => {
      cancellation.signal.addEventListener('abort', () => resolve())
      this.#execute(run, state, cancellation, resolve)
    })
    await this.outbox.written()
  }

  // Sends a result, and returns true, unless the work was cancelled or the result is too large.
  #succeed(work: RunMessage | TaskMessage, result: string): boolean {
    if (!this.#active.has(work.id)) return false
    if (result.length > maxMessageBytes / 4 && Buffer.byteLength(result) + '[]'.length > maxMessageBytes) {
      this.#fail(work, new RangeError(`the reply, changes and pushes exceed ${maxMessageBytes} bytes`))
      return false
    }
    this.outbox.send(result)
    this.#end(work.id)
    return true
  }

  #fail(work: RunMessage | TaskMessage, thrown: unknown): void {
    if (!this.#active.has(work.id)) return
    if (!(thrown instanceof AppError)) {
      const kind = work.type === 'task' ? 'task' : work.kind
      this.runtime.log.error(`baton: ${kind} ${work.name} of ${JSON.stringify(work.session)} threw:`, thrown)
    }
    this.outbox.send(JSON.stringify({ type: 'result', id: work.id, error: toFailure(thrown) }))
    this.#end(work.id)
  }

  #end(id: number): void {
    this.#active.delete(id)
    if (this.idle) this.onIdle()
  }

  #settleAck(id: number, error: Error | undefined): void {
    const settle = this.#pendingAcks.get(id)
    this.#pendingAcks.delete(id)
    settle?.(error)
  }

  #typeOf({ session }: { session: string }): SessionType | undefined {
    return this.runtime.types.get(session.slice(0, Math.max(0, session.indexOf(':'))))
  }
}
