import { toState } from './cache.js'
import type { Cancellation } from './cancellation.js'
import { addCollections, type Channel } from './collections.js'
import type { TaskContext } from './context.js'
import type { SessionType } from './define.js'
import type { Fetch } from './edits.js'
import { AppError, PermanentError } from './errors.js'
import { encode } from './json.js'
import type { TaskMessage } from './protocol.js'
import { unknownHandler } from './run.js'
import { Draft } from './state.js'

/** Delivers an output or a checkpoint, as JSON text, and resolves when it is acknowledged. */
export type Reporter = (type: 'emit' | 'checkpoint', value: string) => Promise<void>

const maxOutputBytes = 64 << 10
const maxCheckpointBytes = 1 << 20

/** Runs one attempt of a task, and returns its result as JSON text, after all of its reports have ended. */
export async function runAttempt(type: SessionType | undefined, message: TaskMessage, cancellation: Cancellation, deliver: Reporter, fetch: Fetch): Promise<string | undefined> {
  const task = type?.tasks.get(message.name)
  if (!type || !task) throw unknownHandler(message)

  let ended = false
  let lastRequest: Promise<unknown> = Promise.resolve()

  // Reports and reads are sent one at a time, also if the task does not await them.
  function inTurn<T>(name: string, send: () => Promise<T>): Promise<T> {
    const late = ended
    const sent = lastRequest.then(() => {
      if (late) throw new Error(`${name} was called after the task had returned`)
      cancellation.signal.throwIfAborted()
      return send()
    })
    lastRequest = sent.catch(() => {})
    return sent
  }

  function report(kind: 'emit' | 'checkpoint', value: unknown, maxBytes: number): Promise<void> {
    const text = encode(value, `the value of ${kind}`) ?? 'null'
    if (Buffer.byteLength(text) > maxBytes) throw new AppError('value_too_large', `the value of ${kind} exceeds ${maxBytes} bytes`)
    return inTurn(kind, () => deliver(kind, text))
  }

  const channel: Channel = {
    edit() { throw new TypeError('a task cannot change the session: return a result, and apply it in done') },
    read: (selection, convert) => inTurn('a read', () => fetch(selection, []).then(convert)),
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
    state: () => channel.read({ state: true }, page => ({ ...type.shape.createObject(new Draft(toState(page.state ?? {}))) })),
  }
  addCollections(context, type.collections, channel)
  let result: unknown
  try {
    result = await task(context, message.input ?? undefined)
  } finally {
    ended = true
    await lastRequest
  }
  try {
    return encode(result, "the task's result")
  } catch (cause) {
    throw new PermanentError((cause as Error).message, { cause })
  }
}
