// The session types of sdk/testdata/scenarios.json. sdk/python/tests/scenario_app.py is the same app.
import { once } from 'node:events'
import { AppError, call, defineSession, PermanentError, task } from 'baton-sdk'

/** The idempotency key of each run, by session and label. It is outside of the sessions, so it also has the runs that fail. */
export const runs = new Map()

function countRun(session, label, key) {
  if (!runs.has(session)) runs.set(session, {})
  return (runs.get(session)[label] ??= []).push(key)
}

function fail(run, { code, message = 'no', repeat = 1, first = Infinity, permanent = false }) {
  if (run > first) return
  const text = message.repeat(repeat)
  throw code ? new AppError(code, text, { permanent }) : permanent ? new PermanentError(text) : new Error(text)
}

const describe = ({ code, message }) =>
  `${code}: ${message.length > 50 ? `${Buffer.byteLength(message)} bytes` : message}`

const transactionActions = {
  log: (tx, text) => tx.state.log.push(text),
  logCaller: tx => tx.state.log.push(`identity ${tx.identity}, member ${tx.member?.id ?? 'none'}`),
  async logOutput(tx) {
    const { items } = await tx.output('work').read()
    tx.state.log.push(`${items.length} outputs`)
  },
  push: (tx, value) => tx.push('news', value),
  setAlarms: (tx, alarms) => alarms.forEach(({ do: input, ...options }) => tx.setAlarm('ring', { ...options, input })),
  cancelAlarm: (tx, key) => tx.cancelAlarm('ring', { key }),
  startTask: (tx, { name = 'work', key, do: input }) => tx.startTask(name, input, { key }),
  cancelTask: (tx, key) => tx.cancelTask('work', { key }),
  send: (tx, { do: input }) => tx.send(tx.session).run(input),
  grant: (tx, permissions) => Object.assign(tx.state.permissions, permissions),
  expel: (tx, user) => tx.expel(user),
  onFailure: (tx, program) => (tx.state.hooks.failure = program),
  onExpiry: (tx, program) => (tx.state.hooks.expiry = program),
  onJoin: (tx, program) => (tx.state.hooks.join = program),
  logMembers: tx => tx.state.log.push(`members: ${tx.members.map(member => member.id).join(' ')}`),
  close: tx => tx.destroy(),
}

const taskActions = {
  emit: (t, value) => t.emit([value, t.resume ?? null]),
  checkpoint: (t, value) => t.checkpoint(value),
  call: (t, program) => t.call('runInternal', program),
  hang: t => once(t.signal, 'abort').then(() => t.signal.throwIfAborted()),
}

/** Runs the actions of a program, and returns its `result`. */
async function execute(actions, context, key, program) {
  let run = 0
  for (const [name, argument] of Object.entries(program ?? {})) {
    if (name === 'count') run = countRun(context.session, argument, key)
    else if (name === 'fail') fail(run, argument)
    else if (name === 'returnFirst' || name === 'returnAfter') {
      if (name === 'returnFirst' ? run <= argument : run > argument) return
    } else if (name === 'next') await execute(actions, context, key, argument)
    else if (name === 'result') return argument
    else await actions[name](context, argument)
  }
}

const transact = (tx, program) => execute(transactionActions, tx, tx.fence.idempotencyKey, program)
const attempt = (t, program) => execute(taskActions, t, t.idempotencyKey, program)

/** A task's result is the program of its `done`. */
const done = (tx, { result, error }) =>
  error ? tx.state.log.push(`task has ended: ${describe(error)}`) : transact(tx, result)

const handlers = {
  state: { log: [], permissions: {}, hooks: {} },
  calls: { run: transact, runInternal: call(transact, { internal: true }) },
  queries: { read: view => view.state.log },
  alarms: { ring: transact },
  tasks: {
    work: task(attempt, { backoffMs: 10, done }),
    hasty: task(attempt, { attempts: 2, timeoutMs: 1000, backoffMs: 10, done }),
  },
}

export const types = {
  bare: defineSession({ ttlSeconds: 3600, ...handlers }),
  brief: defineSession({
    ttlSeconds: 2,
    ...handlers,
    onCreate: tx => tx.state.log.push(`created by ${tx.identity}`),
    onExpiry: tx => transact(tx, tx.state.hooks.expiry),
  }),
  hooked: defineSession({
    ttlSeconds: 3600,
    ...handlers,
    onFailure(tx, { kind, name, key, error }) {
      tx.state.log.push(`${kind} ${name}/${key} has failed: ${describe(error)}`)
      return transact(tx, tx.state.hooks.failure)
    },
    onExpiry: tx => transact(tx, tx.state.hooks.expiry),
    onJoin(tx, member) {
      tx.state.log.push(`${member.id} joins`)
      return transact(tx, tx.state.hooks.join)
    },
    onLeave: (tx, member) => tx.state.log.push(`${member.id} leaves`),
    authorizeOpen: ({ user }) => user === 'olga',
    authorize({ user, opener, state }) {
      const permission = user === opener ? 'close' : state.permissions[user]
      if (permission === 'fail') throw new Error('no')
      if (permission === 'banned') throw new AppError('banned')
      return permission
    },
  }),
}
