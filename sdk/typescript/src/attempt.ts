import { toState } from './cache.js'
import type { Cancellation } from './cancellation.js'
import { addCollections, type Channel, outputOf } from './collections.js'
import type { TaskContext } from './context.js'
import type { SessionType } from './define.js'
import { AppError, PermanentError, RefusedError } from './errors.js'
import { inputOf, type TaskMessage } from './protocol.js'
import { InvalidValueError } from './refusals.js'
import { unknownHandler } from './run.js'
import { Draft } from './state.js'
import { encodePayload, toPayload } from './streams/payload.js'
import { encodeValue, type TaskRequests } from './task-requests.js'
import { Workflow } from './workflow.js'

const maxStreamMessageBytes = 1000 << 10

/** Encodes the fields of the protocol message `send`, other than `type` and `id`, as JSON text without braces. */
function encodeSend(stream: string, message: unknown, checkpoint: unknown): string {
  if (typeof stream !== 'string' || stream === '')
    throw new InvalidValueError("stream needs a stream's id: pass s.id to the task")
  if (checkpoint === undefined)
    throw new InvalidValueError('send needs a checkpoint, from which a later attempt continues after this message')
  const payload = toPayload(message)
  if (payload.bytes > maxStreamMessageBytes)
    throw new RefusedError('value_too_large', `the message exceeds ${maxStreamMessageBytes} bytes: send it in parts`)
  return `"stream":${JSON.stringify(stream)},${encodePayload(payload)},"checkpoint":${encodeValue(checkpoint, 'the checkpoint')}`
}

/** Encodes the fields `name` and `value` of a protocol message that calls a handler, as JSON text without braces. */
function encodeCall(type: SessionType, name: string, input: unknown): string {
  if (!type.calls.has(name) && !type.queries.has(name))
    throw new TypeError(`no call "${name}": add its handler to calls`)
  return `"name":"${name}"${input === undefined ? '' : `,"value":${encodeValue(input, 'the input')}`}`
}

function createContext(
  type: SessionType,
  message: TaskMessage,
  signal: AbortSignal,
  requests: TaskRequests,
  workflow: Workflow,
): TaskContext {
  const inTurn = <T>(name: string, action: () => Promise<T>) => workflow.guard(requests.inTurn(name, action))
  const report = (kind: 'emit' | 'checkpoint' | 'send', members: string) =>
    inTurn(kind, async () => void (await requests.ask(kind, members)))

  const channel: Channel = {
    edit() {
      throw new InvalidValueError('a task cannot change the session: use call, or return a result and apply it in done')
    },
    read: (selection, convert) =>
      inTurn('a read', () => requests.ask('read', `"select":${JSON.stringify(selection)}`).then(convert)),
  }

  const context: TaskContext = {
    session: message.session,
    key: message.key ?? '',
    identity: message.identity ?? '',
    get attempt() {
      return workflow.attempt
    },
    idempotencyKey: message.request ?? '',
    traceparent: message.traceparent,
    signal,
    get resume() {
      return workflow.resume
    },
    emit: value => report('emit', `"value":${encodeValue(value, 'the value of emit')}`),
    call(name, input) {
      const members = encodeCall(type, name, input)
      return inTurn('call', () => requests.ask('call', members))
    },
    output: (name, options) => outputOf(channel, name, options),
    checkpoint: value => report('checkpoint', `"value":${encodeValue(value, 'the value of checkpoint')}`),
    stream: id => ({ send: (message, checkpoint) => report('send', encodeSend(id, message, checkpoint)) }),
    state: () =>
      channel.read({ state: true }, page => ({ ...type.shape.createObject(new Draft(toState(page.state ?? {}))) })),
    step: (name, run, options) => workflow.begin(() => workflow.step(name, run, options?.attempts)),
    all: steps => workflow.begin(() => workflow.all(steps)),
    commit: (name, call, input) => workflow.begin(() => workflow.commit(name, encodeCall(type, call, input))),
    waitFor: (name, options) => workflow.begin(() => workflow.waitFor(name, options?.timeoutMs)),
    sleep: (name, ms) => workflow.begin(() => workflow.sleep(name, ms)),
    hasReached: name => message.reached?.includes(name) ?? false,
  }
  addCollections(context, type.collections, channel)
  return context
}

/**
 * Runs one attempt of a task, and returns its result as JSON text, after all of the task's requests to the node have
 * ended. The promise may never settle if the attempt is cancelled. `onException` is called with the step's name and the
 * error whenever a workflow step throws.
 */
export async function runAttempt(
  type: SessionType | undefined,
  message: TaskMessage,
  cancellation: Cancellation,
  requests: TaskRequests,
  onException: (step: string, thrown: unknown) => void,
): Promise<string> {
  const task = type?.tasks.get(message.name)
  if (!type || !task) throw unknownHandler(message)
  const workflow = new Workflow(message, requests, cancellation, onException)
  let result: unknown
  try {
    const context = createContext(type, message, cancellation.signal, requests, workflow)
    result = await Promise.race([workflow.refused, task(context, inputOf(message))])
  } finally {
    workflow.end()
    await requests.end()
  }
  try {
    return encodeValue(result, "the task's result")
  } catch (cause) {
    if (cause instanceof AppError) throw cause
    const { message } = cause as Error
    throw new PermanentError(message, { cause: new InvalidValueError(message) })
  }
}
