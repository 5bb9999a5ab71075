// Runs handlers on a session in memory, with the code that runs them in an app.
import { randomBytes } from 'node:crypto'
import { runAttempt } from './attempt.js'
import { applyChanges, type State } from './cache.js'
import { Cancellation } from './cancellation.js'
import { type Arguments, BatonError, type Calls, type Queries, type Reply } from './client.js'
import type { Collection, ListPage, MapPage } from './collections.js'
import type { SessionType } from './define.js'
import type { Fetch } from './edits.js'
import { AppError, toFailure } from './errors.js'
import { decode, encode } from './json.js'
import type { Failure, RunMessage } from './protocol.js'
import { type Outcome, runHandler, type Success } from './run.js'
import { Draft } from './state.js'
import { TestItems } from './test-items.js'

export interface TestOptions<S> {
  /** The default is `test:1`. */
  id?: string
  /** Fields that differ from their defaults. */
  state?: Partial<S>
  /** The identity that handlers see, unless a request has its own. */
  identity?: string
}

export interface TestAlarm { name: string; dueMs: number; everyMs?: number; input?: unknown }

export interface TestTask { name: string; key: string; input?: unknown; attempts: number; outputs: number; checkpoint?: unknown }

interface AlarmRecord extends TestAlarm { request: string }

// `ended` is set while the task's `done` handler has failed.
interface TaskRecord extends TestTask { request: string; emitted: number; cancellation?: Cancellation; ended?: RunMessage['task'] }

type Request = Pick<RunMessage, 'kind' | 'name' | 'input' | 'identity' | 'key' | 'error' | 'task' | 'request'>

type ItemsOf<C> = C extends Collection<'list', infer T> ? ListPage<T>['items'] : C extends Collection<'map', infer T> ? MapPage<T>['items'] : never

// How often a node runs a failing alarm or `done` handler.
const maxRuns = 6

/** Returns a new session in memory. Its time stands still, and its tasks wait, until the test runs them. */
export function testSession<T extends SessionType>(type: T, options: TestOptions<T['types']['state']> = {}): TestSession<T> {
  return new TestSession(type, options)
}

/** Requests fail with the BatonError that a client would get; its `cause` is the handler's exception. */
export class TestSession<T extends SessionType> {
  /** All pushes and outputs of tasks so far. A test may empty the list. */
  readonly pushes: { topic: string; value: any }[] = []
  readonly #type: T
  readonly #id: string
  readonly #identity: string | undefined
  #state: State = new Map()
  #items = new TestItems()
  #alarms: AlarmRecord[] = []
  #tasks: TaskRecord[] = []
  #closed = false
  #nowMs = 0
  #lastRun: Promise<unknown> = Promise.resolve()

  constructor(type: T, options: TestOptions<T['types']['state']>) {
    this.#type = type
    this.#id = options.id ?? 'test:1'
    this.#identity = options.identity
    this.#state = applyChanges(this.#state, new Map(Object.entries(options.state ?? {}).map(([key, value]) => [key, encode(value, `state.${key}`)])))
  }

  /** A copy of the committed state. */
  get state(): T['types']['state'] { return { ...this.#type.shape.createObject(new Draft(this.#state)) } }
  /** Returns a copy of all committed items of a collection, in order. */
  items<Name extends keyof T['types']['collections'] & string>(name: Name): ItemsOf<T['types']['collections'][Name]> {
    if (!this.#type.collections.has(name)) throw new TypeError(`no collection "${name}"`)
    return this.#items.all(name).map(({ bytes, value, ...place }) =>
      ({ ...place, value: bytes === undefined ? structuredClone(value) : new Uint8Array(Buffer.from(bytes, 'base64')) })) as any
  }

  /** The alarms that are set, earliest first. `dueMs` counts from the creation of the session. */
  get alarms(): TestAlarm[] { return this.#alarms.map(({ request, ...alarm }) => structuredClone(alarm)) }
  /** The tasks that have been started, and have not ended. */
  get tasks(): TestTask[] { return this.#tasks.map(({ name, key, input, attempts, outputs, checkpoint }) => structuredClone({ name, key, input, attempts, outputs, checkpoint })) }
  get closed(): boolean { return this.#closed }

  /** Runs a call or a query, also an internal one. */
  async call<Name extends keyof Calls<T> & string>(name: Name, ...[input, options]: Arguments<Calls<T>[Name], { identity?: string }>): Promise<Reply<Calls<T>[Name]>> {
    const kind = this.#type.calls.has(name) ? 'call' : 'query'
    if (kind === 'query' && !this.#type.queries.has(name)) throw new BatonError('unknown_method', `no handler "${name}"`)
    return this.#run({ kind, name, input, identity: options?.identity })
  }

  async query<Name extends keyof Queries<T> & string>(name: Name, ...[input, options]: Arguments<Queries<T>[Name], { identity?: string }>): Promise<Reply<Queries<T>[Name]>> {
    if (!this.#type.queries.has(name)) throw new BatonError(this.#type.calls.has(name) ? 'not_read_only' : 'unknown_method', `no query "${name}"`)
    return this.#run({ kind: 'query', name, input, identity: options?.identity })
  }

  /**
   * Lets time pass for alarms, and runs each alarm that is due. A handler that throws is retried without delay, and then
   * goes to `onFailure`. Where a node would keep the failure, `advance` rejects, and the next call runs the alarm again.
   */
  async advance(ms: number): Promise<void> {
    const endMs = this.#nowMs + ms
    for (let alarm; (alarm = this.#alarms[0]) && alarm.dueMs <= endMs;) {
      const due = alarm
      this.#nowMs = Math.max(this.#nowMs, due.dueMs)
      await this.#runUntilApplied({ kind: 'alarm', name: due.name, input: due.input, request: due.request }, { input: due.input }, () =>
        this.#setAlarm(due.name, due.everyMs ? { ...due, dueMs: due.dueMs + due.everyMs } : undefined))
    }
    this.#nowMs = endMs
  }

  /**
   * Runs tasks and their `done` handlers, one after the other, until no task is left. Failed attempts are
   * retried without delay. Calls may run meanwhile. A `done` handler that throws is treated as in `advance`: where
   * a node would keep the result, `runTasks` rejects, and the next call runs `done` again.
   */
  async runTasks(): Promise<void> {
    for (let task; (task = this.#tasks.find(task => !task.cancellation));) {
      if (!task.ended) await this.#runTask(task)
      if (task.ended) await this.#applyResult(task, task.ended)
    }
  }

  async #runTask(task: TaskRecord): Promise<void> {
    const { name, key } = task
    const cancellation = task.cancellation = new Cancellation()
    const maxAttempts = this.#type.tasks.get(name)?.options?.attempts ?? 5
    let result: unknown, error: Failure | undefined
    do {
      const attempt = ++task.attempts
      const output = (fields: object) => this.pushes.push({ topic: name, value: { ...key && { key }, attempt, index: task.emitted, ...fields } })
      if (attempt > 1) {
        task.emitted = task.outputs
        output({ discard: true })
      }
      const { input, checkpoint } = structuredClone({ input: task.input, checkpoint: task.checkpoint })
      const message = { type: 'task', id: 0, session: this.#id, name, key, input, checkpoint, attempt, request: task.request, identity: this.#identity } as const
      try {
        result = decode(await runAttempt(this.#type, message, cancellation, async (kind, text) => {
          if (kind === 'checkpoint') return void Object.assign(task, { checkpoint: decode(text), outputs: task.emitted })
          output({ value: decode(text) })
          task.emitted++
        }, async selection => selection.state ? { state: this.state } : this.#items.read(selection)))
        error = undefined
      } catch (thrown) {
        error = toFailure(thrown)
      }
      await this.#lastRun // A call that is running may still cancel the task.
      if (cancellation.cancelled) return
    } while (error && !error.permanent && task.attempts < maxAttempts)
    task.ended = error ? { error: { code: error.code, message: error.message } } : { result: result ?? null }
  }

  async #applyResult(task: TaskRecord, ended: NonNullable<RunMessage['task']>): Promise<void> {
    const { name, key, input } = task
    this.#tasks = this.#tasks.filter(other => other !== task) // `done` may start its task again
    try {
      await this.#runUntilApplied({ kind: 'task_result', name, key, input: ended.result, error: ended.error, request: `result-of-${task.request}` }, { input, task: ended })
    } catch (error) {
      if (!this.#closed) this.#tasks = [...this.#tasks, { ...task, cancellation: undefined }]
      throw error
    }
  }

  // Runs an alarm or a `done` handler with its retries, and then `onFailure`, whose request also has the fields in `failure`.
  async #runUntilApplied(request: Request, failure: Partial<Request>, beforeCommit?: () => void): Promise<void> {
    for (let runs = 1; ; runs++) {
      try {
        return await this.#run(request, beforeCommit)
      } catch (thrown) {
        const { cause, code, message } = thrown as BatonError
        const error: Failure = cause === undefined ? { code, message } : toFailure(cause)
        if (runs < maxRuns && !error.permanent) continue
        if (!this.#type.hooks.onFailure) throw thrown
        return this.#run({ ...request, ...failure, kind: 'failure', error: { code: error.code, message: error.message }, request: `failure-of-${request.request}` }, beforeCommit)
      }
    }
  }

  // Handlers of a session run one after the other. `beforeCommit` runs if the handler has succeeded.
  #run(request: Request, beforeCommit?: () => void): Promise<any> {
    const input = decode(encode(request.input, 'the input')) ?? null
    const reply = this.#lastRun.then(async () => {
      if (this.#closed) throw new BatonError('unknown_session', 'the session was closed')
      const tasks = this.tasks.map(task => request.kind === 'query' ? task : { ...task, checkpoint: undefined })
      const items = new TestItems(this.#items)
      const run: RunMessage = {
        ...request, type: 'run', id: 0, session: this.#id, input, version: '', tasks, lists: items.lists,
        identity: request.identity ?? this.#identity, epoch: '1', request: request.request ?? newKey(),
      }
      const outcome = await new Promise<Outcome>((resolve, reject) => {
        const fetch: Fetch = async (selection, edits) => {
          try {
            items.apply(edits)
          } catch (refusal) {
            reject(refusal) // A node ends the run, whatever the handler does.
            throw refusal
          }
          return items.read(selection)
        }
        runHandler(this.#type, run, this.#state, new Cancellation(), fetch, resolve)
      })
      if (!outcome.ok) throw toClientError(outcome.thrown)
      items.apply(outcome.effects.edits ?? [])
      const tasksAfter = this.#changeTasks(outcome.effects.tasks ?? [])
      beforeCommit?.()
      this.#items = items
      this.#commit(outcome, tasksAfter)
      return decode(outcome.reply) ?? null
    })
    this.#lastRun = reply.catch(() => {})
    return reply
  }

  // Returns the list of tasks after the changes, without committing it.
  #changeTasks(changes: string[]): TaskRecord[] {
    let tasks = this.#tasks
    for (const { name, key, input, cancel } of changes.map(text => JSON.parse(text))) {
      const running = tasks.find(task => task.name === name && task.key === key)
      if (cancel) tasks = tasks.filter(task => task !== running)
      else if (running) throw new BatonError('task_running', `the task "${name}" with the key "${key}" is running`)
      else tasks = [...tasks, { name, key, input, attempts: 0, outputs: 0, emitted: 0, request: newKey() }]
    }
    return tasks
  }

  #commit({ changes, effects }: Success, tasks: TaskRecord[]): void {
    this.#state = applyChanges(this.#state, changes)
    for (const text of effects.pushes ?? []) this.pushes.push(JSON.parse(text))
    for (const { name, after_ms, every_ms, input, cancel } of (effects.alarms ?? []).map(text => JSON.parse(text))) {
      this.#setAlarm(name, cancel ? undefined : { name, dueMs: this.#nowMs + after_ms, ...every_ms && { everyMs: every_ms }, ...input !== undefined && { input } })
    }
    if (effects.close) [this.#closed, this.#alarms, tasks] = [true, [], []]
    for (const task of this.#tasks) {
      if (!tasks.includes(task)) task.cancellation?.cancel('the task was cancelled')
    }
    this.#tasks = tasks
  }

  #setAlarm(name: string, alarm: TestAlarm | undefined): void {
    this.#alarms = this.#alarms.filter(other => other.name !== name).concat(alarm ? { ...alarm, request: newKey() } : []).sort((a, b) => a.dueMs - b.dueMs)
  }
}

/** Returns the idempotency key of a new cause. */
function newKey(): string { return randomBytes(16).toString('hex') }

function toClientError(cause: unknown): BatonError {
  const { code, message } = toFailure(cause)
  return cause instanceof AppError && code !== 'bad_payload'
    ? new BatonError('application_error', message, { appCode: code, cause })
    : new BatonError(code, message, { cause })
}
