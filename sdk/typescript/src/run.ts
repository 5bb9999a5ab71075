import type { Changes, State } from './cache.js'
import type { Cancellation } from './cancellation.js'
import type { FailedWork, TaskOutcome, Tx } from './context.js'
import type { Handler, SessionType } from './define.js'
import { Edits, type Fetch } from './edits.js'
import { RefusedError } from './errors.js'
import { encodeForClients } from './json.js'
import { memberOf } from './members.js'
import { type Attempt, MemoryRun } from './memory-run.js'
import type { Memory, MemoryAccess } from './memory.js'
import type { Effects, Outcome, Success } from './outcome.js'
import { type Failure, inputOf, type RunMessage } from './protocol.js'
import { describeIssues, type Issue, type Schema, type Validation } from './schema.js'
import { Draft, MigrationDraft } from './state.js'
import type { StreamDefinition } from './streams/definition.js'
import { messageOf } from './streams/payload.js'
import { RunStreams } from './streams/run.js'
import { Transaction } from './transaction.js'

const noChanges: Changes = new Map()

/**
 * Runs a handler on its own copy of the session state `base`, and passes the outcome to `finish`, once. If schema and
 * handler are synchronous, that happens before runHandler returns, and no promise is created. `memory` holds the object
 * behind `tx.memory`. It is undefined for a query, and if the session type declares no `memory`.
 */
export function runHandler(
  type: SessionType,
  run: RunMessage,
  base: State,
  cancellation: Cancellation,
  fetch: Fetch,
  finish: (outcome: Outcome) => void,
  memory?: Memory,
): void {
  if (!memory || run.kind === 'migrate') return runOnState(type, run, base, cancellation, fetch, finish)
  const attempt: Attempt = (read, end, access) => runOnState(type, run, base, cancellation, read, end, access)
  new MemoryRun(type, run, base, cancellation, fetch, memory, attempt, finish).start()
}

function runOnState(
  type: SessionType,
  run: RunMessage,
  base: State,
  cancellation: Cancellation,
  fetch: Fetch,
  finish: (outcome: Outcome) => void,
  memory?: MemoryAccess,
): void {
  const draft = run.kind === 'migrate' ? new MigrationDraft(base) : new Draft(base, run.kind !== 'query')
  const effects: Effects = {}
  const edits = type.collections.size + type.tasks.size > 0 ? new Edits(fetch) : undefined
  const streams =
    run.kind !== 'query' && (run.stream || type.streams.size > 0 || run.streams)
      ? new RunStreams(run, draft, memory)
      : undefined
  const fail = (thrown: unknown) => {
    draft.end()
    edits?.end()
    finish({ ok: false, thrown })
  }
  const collect = (value: unknown) => {
    const outcome: Success = {
      ok: true,
      reply: encodeForClients(value, 'the reply'),
      changes: run.kind === 'query' ? noChanges : draft.collectChanges(),
      effects,
    }
    if (streams) effects.streams = streams.finish()
    return outcome
  }
  const succeed = (value: unknown) => {
    let outcome: Success
    try {
      edits?.checkAwaited()
      outcome = streams?.isPostponed
        ? { ok: true, reply: undefined, changes: noChanges, effects: { later: true } }
        : collect(value)
    } catch (thrown) {
      return fail(thrown)
    }
    draft.end()
    if (edits) effects.edits = edits.end()
    finish(outcome)
  }

  let value: unknown
  try {
    const tx = new Transaction(type, run, draft, effects, cancellation, edits, memory, streams)
    value = invoke(type, run, tx, streams)
    if (memory && type.saveMemory)
      value = andThen(value, reply => {
        const mustSave = run.kind === 'save' || (memory.isChanged && !effects.close)
        return mustSave ? andThen(type.saveMemory!(tx), () => reply) : reply
      })
  } catch (thrown) {
    return fail(thrown)
  }
  if (isThenable(value)) Promise.resolve(value).then(succeed, fail)
  else succeed(value)
}

function invoke(type: SessionType, run: RunMessage, tx: Tx<object>, streams: RunStreams | undefined): unknown {
  const { kind, name, key = '' } = run,
    { hooks } = type,
    input = inputOf(run)
  const found = <H>(handler: H | undefined): H => {
    if (!handler) throw unknownHandler(run)
    return handler
  }
  if (kind !== 'query' && kind !== 'load' && kind !== 'migrate') type.beforeHandler?.(tx)
  switch (kind) {
    case 'call':
      return callHandler(found(type.calls.get(name)), tx, input)
    case 'query':
      return callHandler(found(type.queries.get(name)), tx, input)
    case 'alarm':
      return dropReply(found(type.alarms.get(name))(tx, input, { key }))
    case 'task_result':
      return dropReply(found(type.tasks.get(name)).options?.done?.(tx, taskOutcome(key, run.input, run.error)))
    case 'failure':
      return dropReply(found(hooks.onFailure)(tx, failedWork(run, found(run.error), streams)))
    case 'create':
      return dropReply(found(hooks.onCreate)(tx))
    case 'join':
      return dropReply(found(hooks.onJoin)(tx, memberOf(run.member!)))
    case 'leave':
      return dropReply(found(hooks.onLeave)(tx, memberOf(run.member!)))
    case 'expiry':
      return dropReply(found(hooks.onExpiry)(tx))
    case 'migrate':
      return andThen(type.migrate?.(tx, input as number), result => checkMigrated(tx.state, result))
    case 'load':
    case 'save':
      return undefined // `load` and `save` have no handler: they only build or save the `memory` object
    case 'stream_open':
    case 'stream_message':
    case 'stream_end':
    case 'stream_close':
      return dropReply(invokeStreamHook(found(type.streams.get(name)), run, tx, streams!))
    default:
      throw unknownHandler(run)
  }
}

function invokeStreamHook(hooks: StreamDefinition, run: RunMessage, tx: Tx<object>, streams: RunStreams): unknown {
  const { kind, stream } = run
  const s = streams.own
  if (kind === 'stream_close') return hooks.close?.(tx, s, stream!.end)
  if (kind === 'stream_open')
    return validate(hooks.argument, 'argument', inputOf(run), argument => hooks.open?.(tx, s, argument))
  if (kind === 'stream_end') return hooks.end?.(tx, s)
  if (!hooks.message) throw new RefusedError('bad_payload', `the stream "${run.name}" takes no messages`)
  return validate(hooks.incoming, 'message', messageOf(run), message => hooks.message!(tx, s, message))
}

// Throws if the `migrate` hook has returned a new object instead of changing `tx.state`. Its author probably meant the
// object as the new state, and ignoring it would mark unconverted data as migrated.
function checkMigrated(state: object, result: unknown): void {
  const isNewObject =
    typeof result === 'object' && result !== null && result !== state && !Object.values(state).includes(result)
  if (isNewObject) throw new TypeError('migrate has returned an object: change tx.state instead, and return nothing')
}

function failedWork(run: RunMessage, error: Failure, streams: RunStreams | undefined): FailedWork {
  const { name, key = '', task, to } = run
  const work = { name, key, input: inputOf(run), error }
  if (run.stream) {
    const { id, member, tab, data, sent } = streams!.own
    return { kind: 'stream', ...work, stream: { id, name, member, tab, data, sent }, end: run.stream.end! }
  }
  if (to !== undefined) return { kind: 'message', ...work, to }
  return task
    ? { kind: 'task', ...work, outcome: taskOutcome(key, task.result, task.error) }
    : { kind: 'alarm', ...work }
}

function taskOutcome(key = '', result: unknown, error: Failure | undefined): TaskOutcome<unknown> {
  return error ? { key, error } : { key, result }
}

function callHandler(handler: Handler<Tx<object>, unknown, unknown>, tx: Tx<object>, input: unknown): unknown {
  return validate(handler.schema, 'input', input, value => handler(tx, value))
}

// Validates an input, and passes the result to `next`. Some clients cannot distinguish null from no input, so if the
// schema rejects null, undefined is tried, and vice versa.
function validate(
  declared: Schema | undefined,
  subject: string,
  input: unknown,
  next: (value: unknown) => unknown,
): unknown {
  const schema = declared?.['~standard']
  if (!schema) return next(input)
  return andThen(schema.validate(input), (first: Validation<unknown>) => {
    if (!first.issues) return next(first.value)
    if (input != null) throw badPayload(subject, first.issues)
    return andThen(schema.validate(input === null ? undefined : null), (second: Validation<unknown>) => {
      if (second.issues) throw badPayload(subject, first.issues)
      return next(second.value)
    })
  })
}

function badPayload(subject: string, issues: readonly Issue[]): RefusedError {
  return new RefusedError('bad_payload', describeIssues(subject, issues), { permanent: true })
}

export function unknownHandler(work: { session: string; name: string }): Error {
  return new Error(`this app has no handler "${work.name}" for the session ${work.session}`)
}

function dropReply(value: unknown): unknown {
  return andThen(value, () => undefined)
}

function andThen<T>(value: T | PromiseLike<T>, next: (value: T) => unknown): unknown {
  return isThenable(value) ? Promise.resolve(value).then(next) : next(value)
}

function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof (value as PromiseLike<T> | undefined)?.then === 'function'
}
