// The app's side of a workflow's steps and waits: it asks the node which steps must run, runs their functions, and
// reports the outcomes. The node enforces the rules; see "Steps" in sdk/PROTOCOL.md.
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Cancellation } from './cancellation.js'
import type { NamedStep, StepFunction } from './context.js'
import { AppError, RefusedError, toFailure } from './errors.js'
import { keyOfName, stepPrefix, waitPrefix } from './journal.js'
import type { JournalEntry, StepsReply, TaskMessage } from './protocol.js'
import { InvalidValueError } from './refusals.js'
import { runHasEnded } from './strays.js'
import { encodeValue, type TaskRequests } from './task-requests.js'

/**
 * Runs the steps and waits of one attempt of a task. Once the attempt is over, the promises that the task holds never
 * settle, so a `catch` in the task cannot mistake a wait or a retry for a failure. The suspended function is then
 * garbage-collected.
 */
export class Workflow {
  /** The attempt number of the current workflow step, starting at 1. */
  attempt: number
  resume: unknown

  /**
   * The outcomes of steps and waits that the node has sent, under the keys `step:NAME` and `wait:NAME`. Each is deleted
   * when it is used. A task that wrongly uses a name twice must therefore ask the node, which refuses the duplicate.
   */
  readonly #outcomes: Map<string, JournalEntry>
  #usesSteps: boolean
  /**
   * The step or wait in progress, as `step:NAME` or `wait:NAME`, or undefined if there is none. If steps run in
   * parallel, it is the first of them.
   */
  #present: string | undefined
  #isMisused = false
  #refuse!: (error: AppError) => void
  /** Rejects when an argument of a step or a wait is refused. That error replaces the result of the task. */
  readonly refused = new Promise<never>((_, reject) => (this.#refuse = reject))

  /** `onException` is called with the step's name and the error whenever a step's function throws. */
  constructor(
    task: TaskMessage,
    private readonly requests: TaskRequests,
    private readonly cancellation: Cancellation,
    private readonly onException: (step: string, thrown: unknown) => void,
  ) {
    this.attempt = task.attempt
    this.resume = task.checkpoint
    this.#outcomes = new Map(Object.entries(task.finished ?? {}))
    this.#usesSteps = this.#outcomes.size > 0
    this.refused.catch(() => {}) // the task may have ended before
  }

  /** Begins a step or a wait. If its arguments are refused, the attempt ends, so that no `catch` compensates for that. */
  begin<T>(request: () => Promise<T>): Promise<T> {
    try {
      return request()
    } catch (thrown) {
      this.#isMisused = true
      this.#refuse(new RefusedError('step_misuse', `a step has an invalid argument: ${toFailure(thrown).message}`))
      return new Promise(() => {})
    }
  }

  step(name: string, run: StepFunction, attempts?: number): Promise<any> {
    if (attempts !== undefined && !(Number.isInteger(attempts) && attempts >= 1 && attempts <= 1000))
      throw new InvalidValueError(`attempts must be 1 to 1000, not ${attempts}`)
    return this.#runSteps([[name, run]], ([outcome]) => resultOf(outcome!), attempts)
  }

  all(steps: readonly NamedStep[]): Promise<any> {
    if (!Array.isArray(steps) || steps.some(step => !Array.isArray(step)))
      throw new InvalidValueError("all needs pairs of a name and a function: t.all([['a', a], ['b', b]])")
    return steps.length === 0 ? Promise.resolve([]) : this.#runSteps(steps, outcomes => outcomes.map(resultOf))
  }

  /**
   * Runs a handler of the session as the step `name`. `call` has the protocol fields `name` and `value` for that
   * handler, as JSON text without braces.
   */
  commit(name: string, call: string): Promise<any> {
    const key = keyOfName(stepPrefix, name)
    return this.#request(
      [key],
      () => this.#askAfterTurn('commit', `"step":${JSON.stringify(key)},${call}`),
      ([outcome]) => resultOf(outcome!),
    )
  }

  waitFor(name: string, timeoutMs: number): Promise<any> {
    if (!Number.isFinite(timeoutMs))
      throw new InvalidValueError(
        `the wait "${name}" needs a timeout in milliseconds, not ${timeoutMs}: t.waitFor(name, { timeoutMs })`,
      )
    return this.#wait(name, timeoutMs, outcome => (outcome.timeout ? undefined : (outcome.value ?? null)))
  }

  sleep(name: string, ms: number): Promise<void> {
    if (!Number.isFinite(ms))
      throw new InvalidValueError(`the sleep "${name}" needs a number of milliseconds, not ${ms}: t.sleep(name, ms)`)
    return this.#wait(name, ms, () => {})
  }

  /**
   * Wraps the promise of a task's request to the node, such as `call` or `emit`. If the request is made between
   * workflow steps and the attempt is cancelled, the returned promise never settles, so that the task cannot mistake
   * the cancellation for a failure. Inside a step, and in a task without steps, `request` is returned unchanged, so
   * that its rejection stops the code.
   */
  guard<T>(request: Promise<T>): Promise<T> {
    return this.#usesSteps && this.#present === undefined ? this.#unlessOver(request) : request
  }

  /**
   * Called when the task's function has returned or thrown. If a step or wait is still in progress, the task has failed
   * to await it, and that mistake is recorded for the node.
   */
  end(): void {
    if (this.#present !== undefined) this.#noteOverlap('')
  }

  get #isOver(): boolean {
    return this.#isMisused || this.cancellation.cancelled
  }

  #checkNotOver(): void {
    if (this.#isOver) throw new Error('the attempt is over') // only unwinds this class's code; #unlessOver hides it from the task
  }

  #wait<T>(name: string, timeoutMs: number, convert: (outcome: JournalEntry) => T): Promise<T> {
    const key = keyOfName(waitPrefix, name)
    return this.#request(
      [key],
      () => this.#askAfterTurn('wait', `"step":${JSON.stringify(key)},"timeout_ms":${timeoutMs}`),
      ([outcome]) => convert(outcome!),
    )
  }

  #runSteps<T>(steps: readonly NamedStep[], convert: (outcomes: JournalEntry[]) => T, attempts?: number): Promise<T> {
    const functions = steps.map(([name, run]) => {
      if (typeof run !== 'function')
        throw new InvalidValueError(`the step "${name}" needs a function: write () => work(), not work()`)
      return [keyOfName(stepPrefix, name), run] as const
    })
    const keys = functions.map(([key]) => key)
    const begin = async () => {
      const limit = attempts ? `,"attempts":${attempts}` : ''
      const { run: idempotencyKeys = {} } = await this.#ask('steps', `"steps":${JSON.stringify(keys)}${limit}`)
      this.#checkNotOver()
      const unfinished = functions.filter(([key]) => key in idempotencyKeys)
      await Promise.all(unfinished.map(([key, run]) => this.#runFunction(key, run, idempotencyKeys[key]!)))
    }
    return this.#request(keys, begin, convert)
  }

  /** Runs the function of a step, and sends its result or error to the node. */
  async #runFunction(key: string, run: StepFunction, idempotencyKey: string): Promise<void> {
    let members = `"step":${JSON.stringify(key)}`
    try {
      const result = await run({ idempotencyKey, signal: this.cancellation.signal })
      if (result !== undefined) members += `,"reply":${encodeResult(key, result)}`
    } catch (thrown) {
      this.#checkNotOver()
      this.onException(key.slice(stepPrefix.length), thrown)
      members += `,"error":${JSON.stringify(toFailure(thrown))}`
    }
    await this.#ask('step', members)
  }

  /**
   * Performs a step, a group of steps or a wait, and resolves to what `convert` returns for the outcomes of `keys`. If
   * an outcome is not known yet, `obtain` is called to get it from the node.
   */
  #request<T>(keys: string[], obtain: () => Promise<unknown>, convert: (outcomes: JournalEntry[]) => T): Promise<T> {
    this.#usesSteps = true
    if (this.#present !== undefined) {
      this.#reportOverlap(keys[0]!)
      return new Promise(() => {})
    }
    this.#present = keys[0]
    const obtained = keys.every(key => this.#outcomes.has(key)) ? this.#replay(keys) : obtain()
    return this.#unlessOver(obtained.then(() => convert(this.#takeOutcomes(keys))))
  }

  async #replay(keys: string[]): Promise<void> {
    await nextTurn() // if the task wrongly starts another step without awaiting this one, that is detected meanwhile
    await this.requests.inTurn('a step', () => {
      this.#checkNotOver()
      ;(this.requests.notes.replayed ??= []).push(...keys)
    })
  }

  /**
   * Marks the step or wait in progress as ended. Returns the recorded outcomes of the steps or waits `keys`, and
   * removes them from the cache.
   */
  #takeOutcomes(keys: string[]): JournalEntry[] {
    this.#checkNotOver()
    const outcomes = keys.map(key => this.#outcomes.get(key)!)
    for (const key of keys) this.#outcomes.delete(key)
    this.#present = undefined
    // After a step that has really run, reset the attempt number and the checkpoint for the next step. Only outcomes
    // that are replayed from an earlier attempt have `order`, their position in the task's history.
    if (outcomes.some(outcome => outcome.order === undefined)) {
      this.attempt = 1
      this.resume = undefined
    }
    return outcomes
  }

  async #askAfterTurn(type: string, members: string): Promise<void> {
    await nextTurn() // if the task wrongly starts another step without awaiting this one, that is detected meanwhile
    await this.#ask(type, members)
  }

  async #ask(type: string, members: string): Promise<StepsReply> {
    const reply: StepsReply = await this.requests.inTurn('a step', () => {
      this.#checkNotOver()
      return this.requests.ask(type, members)
    })
    for (const [key, outcome] of Object.entries(reply.finished)) this.#outcomes.set(key, outcome)
    return reply
  }

  // Tells the node that the step or wait `second` began before the previous one ended. An empty `steps` message carries
  // the report, and the node responds with `cancel`.
  #reportOverlap(second: string): void {
    if (this.#noteOverlap(second)) void this.requests.inTurn('a step', () => this.requests.ask('steps', '"steps":[]'))
  }

  /**
   * Records that the task has begun the step or wait `second` without awaiting the one in progress, or has returned if
   * `second` is ''. This mistake ends the task's attempt. Returns false if the attempt was already over.
   */
  #noteOverlap(second: string): boolean {
    if (this.#isOver) return false
    this.#isMisused = true
    this.requests.notes.overlap = [this.#present!, second]
    return true
  }

  /**
   * Returns a promise that settles like `promise`, or never if the task's attempt has been cancelled or abandoned by
   * then.
   */
  #unlessOver<T>(promise: Promise<T>): Promise<T> {
    const guarded = new Promise<T>((resolve, reject) =>
      promise.then(
        value => this.#isOver || resolve(value),
        error => this.#isOver || reject(error),
      ),
    )
    guarded.catch(() => {}) // avoids an unhandled rejection if the task does not await the promise
    return guarded
  }
}

function encodeResult(key: string, result: unknown): string {
  try {
    return encodeValue(result, `the result of the step "${key.slice(stepPrefix.length)}"`)
  } catch (cause) {
    throw cause instanceof AppError ? cause : new RefusedError('bad_payload', toFailure(cause).message, { cause })
  }
}

/** Returns the result of a step, or throws its error. The error is permanent, because the step has ended. */
function resultOf({ value, error }: JournalEntry): unknown {
  if (error) throw runHasEnded(new AppError(error.code, error.message, { permanent: true }))
  return value
}
