// The session types of the test vectors in docs/app-protocol.json.
import { AppError, call, defineSession, list, map, PermanentError, query, task } from 'baton-sdk'

const integer = {
  '~standard': {
    version: 1,
    validate: value => (Number.isInteger(value) ? { value } : { issues: [{ message: 'expected an integer' }] }),
  },
}

function add(tx, n) {
  tx.state.count += n
  if (tx.state.count < 0) throw new AppError('negative', 'the count cannot be negative')
  tx.push('count', tx.state.count)
  return tx.state.count
}

export const counter = defineSession({
  ttlSeconds: 3600,
  state: { count: 0 },
  collections: { notes: list(), files: map.ofBytes() },
  calls: {
    add: call(integer, add),
    reset: call(
      tx => {
        tx.state.count = undefined
      },
      { internal: true },
    ),
    crash(tx) {
      tx.state.count++
      throw new Error('broken')
    },
    who: tx => ({
      session: tx.session,
      identity: tx.identity,
      epoch: String(tx.fence.epoch),
      request: tx.fence.idempotencyKey,
    }),
    start(tx, n) {
      tx.setAlarm('tick', { afterMs: 1000, everyMs: 5000, input: n })
      tx.startTask('sum', n, { key: 'a' })
    },
    stop(tx) {
      tx.cancelAlarm('tick')
      return tx.cancelTask('sum', { key: 'a' })
    },
    close: tx => tx.destroy(),
    async note(tx, text) {
      const number = tx.notes.append(text)
      const { items } = await tx.notes.read({ limit: 2, reverse: true })
      tx.notes.trim(number - 2)
      tx.files.set('last', Buffer.from(text))
      return items.map(item => item.value)
    },
  },
  queries: { get: query(view => view.state.count), progress: query(view => view.task('sum', { key: 'a' })) },
  alarms: {
    tick(tx, n) {
      if (n === 0) throw new PermanentError('nothing to add')
      add(tx, n)
    },
  },
  tasks: {
    sum: task(
      async (t, n) => {
        if (n < 0) throw new AppError('negative', 'cannot count down', { permanent: true })
        for (let i = (t.resume ?? 0) + 1; i <= n; i++) {
          await t.emit(i)
          await t.checkpoint(i)
        }
        return (n * (n + 1)) / 2
      },
      {
        attempts: 3,
        timeoutMs: 60_000,
        backoffMs: 100,
        done: (tx, { result, error }) => (error ? tx.push('failed', error.code) : add(tx, result)),
      },
    ),
  },
  onFailure: (tx, failure) => tx.push('failure', failure),
})

export const table = defineSession({
  ttlSeconds: 3600,
  calls: {
    deal(tx) {
      tx.to(tx.member).push('hand', tx.members)
      tx.to({ tab: tx.member.tab }).push('dealt')
    },
    invite(tx, id) {
      tx.send(id, { open: true }).seat(tx.sender)
    },
    plan(tx, at) {
      tx.setAlarm('turn', { key: 'ada', at })
      tx.cancelAlarm('turn', { key: 'bob' })
    },
  },
  alarms: { turn: (tx, _, { key }) => tx.push('turn', key) },
  onJoin: (tx, member) => tx.push('joined', member),
  onLeave: (tx, member) => tx.push('left', member),
  onExpiry: tx => tx.send('lobby:main').ended(),
  onFailure: (tx, failure) => tx.push('failure', failure),
})

export const chat = defineSession({
  ttlSeconds: 3600,
  streams: {
    talk: {
      open(tx, s, argument) {
        s.data = argument
      },
      message: (tx, s, message) => (message === 'wait' ? s.later() : s.send(message)),
      end: (tx, s) => s.close(),
      close: (tx, s, end) => tx.push('closed', [s.sent, s.data, end.reason]),
    },
  },
  calls: {
    dismiss(tx, text) {
      const [first, second] = tx.streams
      for (const s of tx.streams) s.send(text)
      first.close(4000, 'bye')
      second.fail(new AppError('dismissed', 'bye'))
    },
  },
  tasks: {
    write: task(
      async t => {
        for (let n = t.resume + 1; ; n++) await t.stream(t.key).send(Uint8Array.of(n), n)
      },
      { attempts: 3, timeoutMs: 60_000, backoffMs: 100 },
    ),
  },
})
