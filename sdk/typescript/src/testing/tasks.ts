import { runAttempt } from '../attempt.js'
import { Cancellation } from '../cancellation.js'
import { BatonError } from '../client.js'
import { AppError, toFailure } from '../errors.js'
import { decode } from '../json.js'
import type { Failure, RunMessage } from '../protocol.js'
import { outputList } from './items.js'
import { isPermanent, type StoredSession, type TaskRecord } from './stored.js'

type Push = (topic: string, value: object) => void

/** Returns a task that waits for an attempt, or for its `done` handler. */
export function waitingTask(session: StoredSession): TaskRecord | undefined {
  return session.tasks.find(task => !task.cancellation)
}

/** Runs the attempts of a task and its `done` handler. It returns early if the task is cancelled, or its attempt is lost. */
export async function runTask(session: StoredSession, task: TaskRecord, push: Push): Promise<void> {
  const cancellation = (task.cancellation = new Cancellation())
  const { attempts: maxAttempts = 5, timeoutMs = 600_000 } = session.type.tasks.get(task.name)?.options ?? {}
  while (!task.ended) {
    let result: unknown, error: Failure | undefined
    try {
      result = await withTimeout(timeoutMs, cancellation, attempt => attemptTask(session, task, attempt, push))
    } catch (thrown) {
      error = toFailure(thrown)
    }
    await session.idle // A call that is running may still cancel the task.
    if (cancellation.cancelled) return
    if (!error) task.ended = { result: result ?? null }
    else if (isPermanent(error) || ++task.failures >= maxAttempts)
      task.ended = { error: { code: error.code, message: error.message } }
  }
  await applyResult(session, task, task.ended)
}

/** Ends the attempts that are running, as a crash of the app does. */
export function loseAttempts(session: StoredSession): void {
  for (const task of session.tasks) {
    task.cancellation?.cancel('the app has crashed')
    task.cancellation = undefined
  }
}

/** Cancels an attempt with its task, or after `timeoutMs` of real time, because the clock of the test does not run within an attempt. */
async function withTimeout(
  timeoutMs: number,
  task: Cancellation,
  run: (attempt: Cancellation) => Promise<unknown>,
): Promise<unknown> {
  const attempt = new Cancellation()
  let timer: NodeJS.Timeout | undefined
  const cancel = () => {
    clearTimeout(timer)
    attempt.cancel(task.signal.reason.message)
  }
  task.signal.addEventListener('abort', cancel)
  try {
    return await new Promise((resolve, reject) => {
      timer = setTimeout(
        () => {
          reject(new AppError('task_lost', 'the attempt has timed out'))
          attempt.cancel('the attempt has timed out')
        },
        Math.min(timeoutMs, 2 ** 31 - 1),
      )
      // A test that leaves an attempt waiting must be able to end.
      if (timeoutMs >= 60_000) timer.unref()
      run(attempt).then(resolve, reject)
    })
  } finally {
    clearTimeout(timer)
    task.signal.removeEventListener('abort', cancel)
  }
}

async function attemptTask(
  session: StoredSession,
  task: TaskRecord,
  cancellation: Cancellation,
  push: Push,
): Promise<unknown> {
  const { name, key } = task,
    attempt = ++task.attempts
  const output = (fields: object) => {
    const value = { ...(key && { key }), attempt, index: task.emitted, ...fields }
    if ('value' in value || session.items.all(outputList(name, key)).length > 0)
      session.keepOutput(outputList(name, key), value)
    push(name, value)
  }
  if (attempt > 1) {
    task.emitted = task.outputs
    output({ discard: true })
  }
  const { input, checkpoint } = structuredClone({ input: task.input, checkpoint: task.checkpoint })
  const message = {
    type: 'task',
    id: 0,
    session: session.id,
    name,
    key,
    input,
    null_input: input === null,
    checkpoint,
    attempt,
    request: task.request,
    identity: session.opener,
  } as const
  return decode(
    await runAttempt(session.type, message, cancellation, {
      async report(kind, text) {
        await session.idle
        cancellation.signal.throwIfAborted()
        if (kind === 'checkpoint') return void Object.assign(task, { checkpoint: decode(text), outputs: task.emitted })
        output({ value: decode(text) })
        task.emitted++
      },
      call: (name, input) =>
        session
          .run({ kind: session.type.calls.has(name) ? 'call' : 'query', name, input: decode(input) }, () => {
            if (cancellation.cancelled)
              throw new BatonError('task_superseded', 'the task was cancelled, or a later attempt has begun')
          })
          .catch(thrown => {
            throw new AppError(thrown.appCode ?? thrown.code, thrown.message)
          }),
      fetch: async selection => (selection.state ? { state: session.state } : session.items.read(selection)),
    }),
  )
}

async function applyResult(
  session: StoredSession,
  task: TaskRecord,
  ended: NonNullable<RunMessage['task']>,
): Promise<void> {
  const { name, key, input } = task
  session.tasks = session.tasks.filter(other => other !== task) // `done` may start its task again
  try {
    await session.runUntilApplied(
      task,
      { kind: 'task_result', name, key, input: ended.result, error: ended.error, request: `result-of-${task.request}` },
      { input, task: ended },
    )
  } catch (error) {
    if (!session.closed) session.tasks = [...session.tasks, { ...task, cancellation: undefined }]
    throw error
  }
}
