import type { Cancellation } from './cancellation.js'
import type { SessionType, TaskContext } from './define.js'
import { AppError, PermanentError } from './errors.js'
import { encode } from './json.js'
import type { TaskMessage } from './protocol.js'
import { unknownHandler } from './run.js'

/** Delivers an output or a checkpoint, as JSON text, and resolves when it is acknowledged. */
export type Reporter = (type: 'emit' | 'checkpoint', value: string) => Promise<void>

const maxOutputBytes = 64 << 10
const maxCheckpointBytes = 1 << 20

/** Runs one attempt of a task, and returns its result as JSON text, after all of its reports have ended. */
export async function runAttempt(type: SessionType | undefined, message: TaskMessage, cancellation: Cancellation, deliver: Reporter): Promise<string | undefined> {
  const task = type?.tasks.get(message.name)
  if (!task) throw unknownHandler(message)

  let ended = false
  let lastReport: Promise<unknown> = Promise.resolve()
  // Reports are delivered one at a time, also if the task does not await them.
  function report(kind: 'emit' | 'checkpoint', value: unknown, maxBytes: number): Promise<void> {
    const text = encode(value, `the value of ${kind}`) ?? 'null'
    if (Buffer.byteLength(text) > maxBytes) throw new AppError('value_too_large', `the value of ${kind} exceeds ${maxBytes} bytes`)
    const late = ended
    const delivered = lastReport.then(() => {
      if (late) throw new Error(`${kind} was called after the task had returned`)
      cancellation.signal.throwIfAborted()
      return deliver(kind, text)
    })
    lastReport = delivered.catch(() => {})
    return delivered
  }

  const context: TaskContext = {
    session: message.session,
    key: message.key ?? '',
    identity: message.identity ?? '',
    attempt: message.attempt,
    idempotencyKey: message.request ?? '',
    traceparent: message.traceparent,
    signal: cancellation.signal,
    resume: message.checkpoint,
    emit: value => report('emit', value, maxOutputBytes),
    checkpoint: value => report('checkpoint', value, maxCheckpointBytes),
  }
  let result: unknown
  try {
    result = await task(context, message.input ?? undefined)
  } finally {
    ended = true
    await lastReport
  }
  try {
    return encode(result, "the task's result")
  } catch (cause) {
    throw new PermanentError((cause as Error).message, { cause })
  }
}
