import { toState } from './cache.js'
import type { Cancellation } from './cancellation.js'
import { addCollections, type Channel, outputOf } from './collections.js'
import type { TaskContext } from './context.js'
import type { SessionType } from './define.js'
import type { Fetch } from './edits.js'
import { AppError, PermanentError } from './errors.js'
import { encode } from './json.js'
import { inputOf, type TaskMessage } from './protocol.js'
import { InvalidValueError } from './refusals.js'
import { unknownHandler } from './run.js'
import { Draft } from './state.js'
import { runHasEnded } from './strays.js'
import { encodePayload, toPayload } from './streams/payload.js'

/** An attempt's way to its node. Values are JSON texts. */
export interface TaskLink {
  /** Resolves when the node has acknowledged an output or a checkpoint. */
  report(type: 'emit' | 'checkpoint', value: string): Promise<void>
  /** Resolves when the node has queued a stream's message. `members` are the further members of the JSON object. */
  send(members: string): Promise<void>
  call(name: string, input: string | undefined): Promise<unknown>
  fetch: Fetch
}

const maxValueBytes = 1008 << 10
const maxStreamMessageBytes = 1000 << 10

function encodeValue(value: unknown, subject: string): string {
  const text = encode(value, subject) ?? 'null'
  if (Buffer.byteLength(text) > maxValueBytes)
    throw new AppError('value_too_large', `${subject} exceeds ${maxValueBytes} bytes`)
  return text
}

/** Returns the members of the message `send` that follow its `id`. */
function encodeSend(stream: string, message: unknown, checkpoint: unknown): string {
  if (typeof stream !== 'string' || stream === '')
    throw new InvalidValueError("stream needs a stream's id: pass s.id to the task")
  if (checkpoint === undefined)
    throw new InvalidValueError('send needs a checkpoint, from which a later attempt continues after this message')
  const payload = toPayload(message)
  if (payload.bytes > maxStreamMessageBytes)
    throw new AppError('value_too_large', `the message exceeds ${maxStreamMessageBytes} bytes: send it in parts`)
  return `"stream":${JSON.stringify(stream)},${encodePayload(payload)},"checkpoint":${encodeValue(checkpoint, 'the checkpoint')}`
}

/** Runs one attempt of a task, and returns its result as JSON text, after all of its reports have ended. */
export async function runAttempt(
  type: SessionType | undefined,
  message: TaskMessage,
  cancellation: Cancellation,
  link: TaskLink,
): Promise<string> {
  const task = type?.tasks.get(message.name)
  if (!type || !task) throw unknownHandler(message)

  let ended = false
  let lastRequest: Promise<unknown> = Promise.resolve()

  // Reports and reads are sent one at a time, also if the task does not await them.
  function inTurn<T>(name: string, send: () => Promise<T>): Promise<T> {
    const late = ended
    const sent = lastRequest.then(() => {
      if (late) throw runHasEnded(new Error(`${name} was called after the task had returned`))
      cancellation.signal.throwIfAborted()
      return send()
    })
    lastRequest = sent.catch(() => {})
    return sent
  }

  function report(kind: 'emit' | 'checkpoint', value: unknown): Promise<void> {
    const text = encodeValue(value, `the value of ${kind}`)
    return inTurn(kind, () => link.report(kind, text))
  }

  function send(stream: string, message: unknown, checkpoint: unknown): Promise<void> {
    const members = encodeSend(stream, message, checkpoint)
    return inTurn('send', () => link.send(members))
  }

  function call(name: string, input: unknown): Promise<any> {
    if (!type!.calls.has(name) && !type!.queries.has(name))
      throw new TypeError(`no call "${name}": add its handler to calls`)
    const text = input === undefined ? undefined : encodeValue(input, 'the input')
    return inTurn('call', () => link.call(name, text))
  }

  const channel: Channel = {
    edit() {
      throw new InvalidValueError('a task cannot change the session: use call, or return a result and apply it in done')
    },
    read: (selection, convert) => inTurn('a read', () => link.fetch(selection, []).then(convert)),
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
    emit: value => report('emit', value),
    call,
    output: (name, options) => outputOf(channel, name, options),
    checkpoint: value => report('checkpoint', value),
    stream: id => ({ send: (message, checkpoint) => send(id, message, checkpoint) }),
    state: () =>
      channel.read({ state: true }, page => ({ ...type.shape.createObject(new Draft(toState(page.state ?? {}))) })),
  }
  addCollections(context, type.collections, channel)
  let result: unknown
  try {
    result = await task(context, inputOf(message))
  } finally {
    ended = true
    await lastRequest
  }
  try {
    return encodeValue(result, "the task's result")
  } catch (cause) {
    throw cause instanceof AppError ? cause : new PermanentError((cause as Error).message, { cause })
  }
}
