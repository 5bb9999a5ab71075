import { randomBytes } from 'node:crypto'
import { applyChanges, type State } from '../cache.js'
import { Cancellation } from '../cancellation.js'
import { BatonError } from '../client.js'
import type { SessionType } from '../define.js'
import type { Fetch } from '../edits.js'
import { AppError, toFailure } from '../errors.js'
import { decode, encode } from '../json.js'
import { callFreeMemory } from '../memories.js'
import { Memory } from '../memory.js'
import type { Failure, Page, RunMessage, Selection } from '../protocol.js'
import { type Outcome, runHandler, type Success } from '../run.js'
import { Draft } from '../state.js'
import type { Effects } from '../transaction.js'
import { outputList, TestItems } from './items.js'

export interface TestAlarm {
  name: string
  key?: string
  dueMs: number
  everyMs?: number
  input?: unknown
}

export interface TestTask {
  name: string
  key: string
  input?: unknown
  attempts: number
  outputs: number
  checkpoint?: unknown
}

/** An alarm or a task. `kept` is the error with which its failure is kept. */
interface Work {
  request: string
  kept?: Failure
}

export interface AlarmRecord extends TestAlarm, Work {}

export interface TaskRecord extends TestTask, Work {
  emitted: number
  failures: number
  /** Is set while an attempt runs. */
  cancellation?: Cancellation
  /** Is set while the task's `done` handler has failed. */
  ended?: RunMessage['task']
}

export type Request = Pick<
  RunMessage,
  | 'kind'
  | 'name'
  | 'input'
  | 'null_input'
  | 'identity'
  | 'key'
  | 'error'
  | 'task'
  | 'request'
  | 'member'
  | 'tab'
  | 'sender'
  | 'to'
>

/** What surrounds a session. */
export interface Surroundings {
  nowMs(): number
  members(): string[]
  /** Is called with an error that an app would log. */
  fail(thrown: unknown): void
  /** Is called after each run, with its effects if it was committed. */
  ran(request: Request, effects: Effects | undefined): void
}

// How often a node runs a failing alarm or `done` handler.
const maxRuns = 6
// How much a node stores of the message of such a failure, or of a returned message.
const maxFailureBytes = 256

/** The state, collections, alarms and tasks of a session. It runs handlers one after the other, and commits them as a node does. */
export class StoredSession {
  items = new TestItems()
  /** Earliest first. */
  alarms: AlarmRecord[] = []
  tasks: TaskRecord[] = []
  /** The attached members whose `onJoin` has failed. Handlers do not see them as members. */
  readonly failedJoins = new Set<string>()
  /** The code with which requests fail, once the session has ended. */
  #end: 'session_closed' | 'session_expired' | undefined
  readonly memory = new Memory({
    maxBytes: Infinity,
    resized() {},
    lost() {},
    free: value => callFreeMemory(this.type, value, thrown => this.around.fail(thrown)),
  })
  /** Resolves when all runs that were requested have ended. */
  idle: Promise<unknown> = Promise.resolve()
  /** The JSON of each user that handlers have expelled, oldest first. */
  readonly #expelled: string[] = []
  #state: State
  #version = newKey()
  stateVersion: number

  constructor(
    public type: SessionType,
    readonly id: string,
    readonly opener: string,
    state: object,
    private readonly around: Surroundings,
  ) {
    this.stateVersion = type.stateVersion
    this.#state = applyChanges(
      new Map(),
      new Map(Object.entries(state).map(([key, value]) => [key, encode(value, `state.${key}`)])),
    )
  }

  get state(): Record<string, unknown> {
    return { ...this.type.shape.createObject(new Draft(this.#state)) }
  }

  get closed(): boolean {
    return this.#end !== undefined
  }

  checkOpen(): void {
    if (this.#end) throw new BatonError(this.#end, 'the session has ended')
  }

  get lacksMemory(): boolean {
    return this.type.memory !== undefined && !(this.memory.isReadyForRoom && this.memory.isValidFor(this.#version))
  }

  /** Resolves to a handler's reply. `beforeCommit` runs if the handler has succeeded. */
  run(request: Request, beforeCommit?: () => void): Promise<any> {
    const input = decode(encode(request.input, 'the input'))
    const attached = this.around.members()
    const reply = this.idle.then(async () => {
      this.checkOpen()
      await this.#migrate(attached)
      let effects: Effects | undefined
      try {
        const outcome = await this.#transact(
          { ...request, input: input ?? null, null_input: input === null },
          attached.filter(id => !this.failedJoins.has(id)),
          beforeCommit,
        )
        effects = outcome.effects
        return decode(outcome.reply) ?? null
      } finally {
        if (request.kind === 'join' && !effects) this.failedJoins.add(request.member!)
        this.around.ran(request, effects)
      }
    })
    this.idle = reply.catch(() => {})
    return reply
  }

  /**
   * Runs an alarm or a `done` handler with its retries, and then `onFailure`, whose request also has the fields in `failure`.
   * If the failure is kept already, the handler runs once, as in an operator's retry.
   */
  async runUntilApplied(
    work: Work,
    request: Request,
    failure: Partial<Request>,
    beforeCommit?: () => void,
  ): Promise<void> {
    for (let runs = 1; ; runs++) {
      try {
        return await this.run(request, beforeCommit)
      } catch (thrown) {
        if (runs < maxRuns && !work.kept && !isPermanent(failureOf(thrown))) continue
        work.kept ??= storedFailureOf(thrown)
        if (!this.type.hooks.onFailure) throw thrown
        return this.run(
          { ...request, ...failure, kind: 'failure', error: work.kept, request: `failure-of-${request.request}` },
          beforeCommit,
        )
      }
    }
  }

  runAlarm(alarm: AlarmRecord): Promise<void> {
    const { request, kept, ...plan } = alarm,
      { name, key, input, dueMs, everyMs } = plan
    return this.runUntilApplied(alarm, { kind: 'alarm', name, key, input, request }, {}, () =>
      this.#setAlarm(alarm, everyMs ? { ...plan, dueMs: dueMs + everyMs } : undefined),
    )
  }

  keepOutput(list: string, value: object): void {
    this.items = new TestItems(this.items)
    this.items.apply([JSON.stringify({ op: 'append', list, value })])
  }

  close(end: 'session_closed' | 'session_expired'): void {
    this.#end ??= end
    this.alarms = []
    this.#setTasks([])
    this.memory.discard()
  }

  /** Brings the session to the state version of its type, as a node does before the next request. */
  migrate(): Promise<void> {
    const done = this.idle.then(() => this.#migrate(this.around.members()))
    this.idle = done.catch(() => {})
    return done
  }

  async #migrate(members: string[]): Promise<void> {
    const from = this.stateVersion,
      to = this.type.stateVersion
    if (from > to) throw new BatonError('no_app', `the session has the state version ${from}, and the app only ${to}`)
    if (from < to && (this.#state.size > 0 || !this.items.isEmpty)) {
      const request: Request = { kind: 'migrate', name: 'migrate', input: from }
      const { effects } = await this.#transact(request, members).catch(cause => {
        throw new BatonError('upgrade_failed', `the migrate of the session's type has failed: ${cause.message}`, {
          cause,
        })
      })
      this.around.ran(request, effects)
    }
    this.stateVersion = to
  }

  async #transact(request: Request, members: string[], beforeCommit?: () => void): Promise<Success> {
    const isQuery = request.kind === 'query',
      items = new TestItems(this.items),
      next = newKey()
    const tasks = this.tasks.map(describeTask).map(task => (isQuery ? task : { ...task, checkpoint: undefined }))
    const run: RunMessage = {
      ...request,
      type: 'run',
      id: 0,
      session: this.id,
      version: this.#version,
      next,
      members,
      tasks,
      lists: items.lists,
      identity: request.identity ?? this.opener,
      epoch: '1',
      request: request.request ?? newKey(),
    }
    const outcome = await new Promise<Outcome>((resolve, reject) => {
      const fetch: Fetch = async (selection, edits) => {
        try {
          items.apply(edits)
        } catch (refusal) {
          reject(refusal) // A node ends the run, whatever the handler does.
          throw refusal
        }
        return selection.access ? this.#readAccess(selection.access) : items.read(selection)
      }
      runHandler(
        this.type,
        run,
        this.#state,
        new Cancellation(),
        fetch,
        resolve,
        this.type.memory && !isQuery ? this.memory : undefined,
      )
    })
    if (!outcome.ok) throw toClientError(outcome.thrown)
    const { changes, effects } = outcome
    items.apply(effects.edits ?? [])
    const tasksAfter = changeTasks(this.tasks, effects.tasks ?? [])
    const ended = (effects.tasks ?? []).map(text => JSON.parse(text)).filter(change => change.cancel)
    if (request.kind === 'task_result' || request.task) ended.push(request)
    items.apply(ended.map(({ name, key }) => JSON.stringify({ op: 'clear', list: outputList(name, key) })))

    beforeCommit?.()
    this.items = items
    this.#state = applyChanges(this.#state, changes)
    if (changes.size > 0 || effects.advance) this.#version = next
    for (const text of effects.alarms ?? []) this.#changeAlarm(JSON.parse(text))
    this.#setTasks(tasksAfter)
    this.#expelled.push(...(effects.expel ?? []))
    if (effects.close) this.close('session_closed')
    return outcome
  }

  #readAccess({ user, since }: NonNullable<Selection['access']>): Page {
    const ended = since && this.#expelled.includes(JSON.stringify(user), Number(since.expulsions))
    return { access: { expulsions: String(this.#expelled.length), revoked: '0' }, ended }
  }

  #changeAlarm({ name, key, after_ms, at_ms, every_ms, input, cancel }: Record<string, any>): void {
    const dueMs = this.around.nowMs() + (after_ms ?? Math.max(0, at_ms - Date.now()))
    this.#setAlarm(
      { name, key },
      cancel
        ? undefined
        : {
            name,
            ...(key && { key }),
            dueMs,
            ...(every_ms && { everyMs: every_ms }),
            ...(input !== undefined && { input }),
          },
    )
  }

  #setAlarm({ name, key }: Pick<TestAlarm, 'name' | 'key'>, alarm: TestAlarm | undefined): void {
    this.alarms = this.alarms
      .filter(other => other.name !== name || other.key !== key)
      .concat(alarm ? { ...alarm, request: newKey() } : [])
      .sort((a, b) => a.dueMs - b.dueMs)
  }

  #setTasks(tasks: TaskRecord[]): void {
    for (const task of this.tasks) {
      if (!tasks.includes(task)) task.cancellation?.cancel('the task was cancelled')
    }
    this.tasks = tasks
  }
}

function changeTasks(tasks: TaskRecord[], changes: string[]): TaskRecord[] {
  for (const { name, key, input, cancel } of changes.map(text => JSON.parse(text))) {
    const running = tasks.find(task => task.name === name && task.key === key)
    if (cancel) tasks = tasks.filter(task => task !== running)
    else if (running) throw new BatonError('task_running', `the task "${name}" with the key "${key}" is running`)
    else tasks = [...tasks, { name, key, input, attempts: 0, outputs: 0, emitted: 0, failures: 0, request: newKey() }]
  }
  return tasks
}

export function describeTask({ name, key, input, attempts, outputs, checkpoint }: TaskRecord): TestTask {
  return structuredClone({ name, key, input, attempts, outputs, checkpoint })
}

/** Returns a new idempotency key, or the label of a new version. */
function newKey(): string {
  return randomBytes(16).toString('hex')
}

export function toClientError(cause: unknown): BatonError {
  const { code, message } = toFailure(cause)
  return cause instanceof AppError && code !== 'bad_payload'
    ? new BatonError('application_error', message, { appCode: code, cause })
    : new BatonError(code, message, { cause })
}

/** Returns an error of `run` as the node tells it to an app. */
export function failureOf(thrown: unknown): Failure {
  const { cause, code, message } = thrown as BatonError
  return cause === undefined ? { code, message } : toFailure(cause)
}

/** Is failureOf for `onFailure`. The stored message begins with the application's code, if it has one. */
export function storedFailureOf(thrown: unknown): Failure {
  const { code, message } = failureOf(thrown),
    { appCode } = thrown as BatonError
  const bytes = Buffer.from(message).subarray(0, maxFailureBytes - (appCode ? `${appCode}: `.length : 0))
  return { code, message: new TextDecoder().decode(bytes, { stream: true }) } // drops a partial character
}

/** Reports whether a node does not retry after a failure. */
export function isPermanent({ code, permanent }: Failure): boolean {
  return permanent === true || code === 'bad_payload'
}
