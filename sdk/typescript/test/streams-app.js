// The app of e2e-streams.js.
import { setTimeout as sleep } from 'node:timers/promises'
import { AppError, defineSession, serve, task } from 'baton-sdk'

const logins = { authorizeOpen: () => true, authorize: ({ user, state }) => user !== state.banned && 'call' }

function recordEnd(tx, s, { reason, error, status }) {
  tx.state.ends.push({ id: s.id, reason, sent: s.sent, code: error?.code, status })
}

const end = (tx, s) => s.close()

function closeWithOutcome(tx, { key, error }) {
  tx.state.outcomes.push(error?.code ?? 'ok')
  if (error) tx.stream(key)?.fail(error)
  else tx.stream(key)?.close()
}

/** Returns a task's function that returns normally when its attempt is cut off, as if its work were complete. */
const ignoringAbort = run => (t, input) => run(t, input).catch(error => t.signal.aborted || Promise.reject(error))

/**
 * Sends five more numbers, and then waits until the attempt is cut off. It stops at ten, because each new checkpoint
 * restarts the count of attempts.
 */
async function sendFiveAndWait(t) {
  const first = (t.resume ?? 0) + 1
  for (let n = first; n < first + 5 && n <= 10; n++) await t.stream(t.key).send({ n }, n)
  await sleep(3_600_000, undefined, { signal: t.signal })
}

const talk = defineSession({
  ttlSeconds: 3600,
  ...logins,
  state: { counted: 0, ends: [], outcomes: [], isFinished: false, isBusy: false, banned: '' },
  streams: {
    // Counts each message in the state and in the stream's data, and answers with both counts.
    meter: {
      open(tx, s, isRefused) {
        if (isRefused) throw new AppError('refused')
        s.data = { counted: 0 }
      },
      async message(tx, s, message) {
        s.send({ message, inState: ++tx.state.counted, inData: ++s.data.counted })
        if (message === 'fail') throw new AppError('bad_word')
        if (message === 'hang') await sleep(3_600_000, undefined, { signal: tx.signal })
        if (tx.state.isBusy) s.later()
      },
      end,
      close: recordEnd,
    },
    // The task and the hook send on the same stream.
    tokens: {
      open: (tx, s, padding = 0) => tx.startTask('write', padding, { key: s.id }),
      message: (tx, s, echo) => s.send({ echo }),
      close: recordEnd,
    },
    cut: { open: (tx, s) => tx.startTask('stall', null, { key: s.id }), close: recordEnd },
    echo: { message: (tx, s, message) => s.send(message), end, close: recordEnd },
    broken: { end, close: () => Promise.reject(new AppError('unbillable', '', { permanent: true })) },
  },
  tasks: {
    // Sends numbers until the call finish. With padding it sends as fast as it can.
    write: task(
      ignoringAbort(async (t, padding) => {
        for (let n = (t.resume ?? 0) + 1; n % 10 !== 0 || !(await t.state()).isFinished; n++) {
          await t.stream(t.key).send({ n, padding: 'x'.repeat(padding) }, n)
          if (padding === 0) await sleep(10, undefined, { signal: t.signal })
        }
      }),
      { attempts: 20, backoffMs: 100, done: closeWithOutcome },
    ),
    stall: task(ignoringAbort(sendFiveAndWait), {
      attempts: 2,
      timeoutMs: 5000,
      backoffMs: 100,
      done: closeWithOutcome,
    }),
  },
  calls: {
    finish: tx => void (tx.state.isFinished = true),
    setBusy: (tx, isBusy) => void (tx.state.isBusy = isBusy),
    broadcast(tx, length) {
      for (const s of tx.streams) s.send('x'.repeat(length))
      tx.push('sent')
    },
    ban(tx, user) {
      tx.state.banned = user
      tx.expel(user)
    },
    sent: (tx, id) => tx.stream(id).sent,
  },
  queries: { state: view => view.state, progress: (view, key) => view.task('write', { key }) },
  onFailure: (tx, { kind, stream, end, error }) => kind === 'stream' && recordEnd(tx, stream, { ...end, error }),
})

/** Stands for a library that holds sockets. It sends all shapes to all sockets after each edit. */
class SyncServer {
  sockets = new Map()

  constructor(shapes) {
    this.shapes = [...shapes]
  }

  receive(shape) {
    this.shapes.push(shape)
    for (const socket of this.sockets.values()) socket.send(this.shapes.join())
  }
}

const board = defineSession({
  ttlSeconds: 3600,
  ...logins,
  state: { shapes: [] },
  memory: view => ({ server: new SyncServer(view.state.shapes), unsent: [] }),
  saveMemory(tx) {
    tx.state.shapes = [...tx.memory.server.shapes]
    for (const [id, text] of tx.memory.unsent.splice(0)) tx.stream(id)?.send(text)
  },
  streams: {
    sync: {
      message(tx, s, shape) {
        const { server, unsent } = tx.memory
        for (const { id } of tx.streams)
          if (!server.sockets.has(id)) server.sockets.set(id, { send: text => unsent.push([id, text]) })
        server.receive(shape)
      },
      close: (tx, s) => tx.memory.server.sockets.delete(s.id),
    },
  },
  calls: {
    spoil(tx) {
      tx.memory.server.receive('spoiled')
      throw new AppError('spoiled')
    },
    // The node refuses this result, because the task runs already.
    overreach(tx) {
      tx.memory.server.receive('refused')
      tx.startTask('idle')
      tx.startTask('idle')
    },
  },
  queries: { state: view => view.state },
  tasks: { idle() {} },
})

await serve({ talk, board }, { graceMs: 1000 })
