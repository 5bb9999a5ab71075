// The app of e2e-streams.js.
import { setTimeout as sleep } from 'node:timers/promises'
import { AppError, defineSession, map, serve, task } from 'baton-sdk'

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

/** Sends five more numbers, and then waits until the attempt is cut off. */
async function sendFiveAndWait(t) {
  const first = (t.resume ?? 0) + 1
  for (let n = first; n < first + 5; n++) await t.stream(t.key).send({ n }, n)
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

/** Stands for a library that holds sockets, and answers from timers. */
class Library {
  sockets = new Set()

  /** Sends a long text to all, between two short ones. */
  handle(length) {
    const text = Array.from({ length: length / 10 }, (_, i) => String(i).padStart(10)).join('')
    for (const socket of this.sockets) {
      socket.send('before')
      setTimeout(() => [text, 'after'].forEach(message => socket.send(message)))
    }
  }

  [Symbol.dispose]() {
    for (const socket of this.sockets) socket.close()
  }
}

const board = defineSession({
  ttlSeconds: 3600,
  ...logins,
  state: { ends: [] },
  memory: () => new Library(),
  saveMemory() {},
  streams: {
    sync: {
      inMemory: true,
      open: (tx, s) => tx.memory.sockets.add(s.socket),
      message: (tx, s, length) => tx.memory.handle(Number(length)),
      close(tx, s, how) {
        tx.memory.sockets.delete(s.socket)
        recordEnd(tx, s, how)
      },
    },
  },
  calls: {
    spoil(tx) {
      tx.memory.handle(0)
      throw new AppError('spoiled')
    },
    // The node refuses this result, because the task runs already.
    overreach(tx) {
      tx.memory.handle(0)
      tx.startTask('idle')
      tx.startTask('idle')
    },
  },
  tasks: { idle() {} },
  queries: { state: view => view.state },
})

// A document in memory. A tab can load all of it, and add entries. Each entry `note` is appended to the state.
const document = defineSession({
  ttlSeconds: 3600,
  ...logins,
  state: { note: '' },
  collections: { entries: map() },
  async memory(view) {
    const entries = new Map()
    for (let page = { more: true }; page.more;) {
      page = await view.entries.read({ after: [...entries.keys()].at(-1) })
      for (const { key, value } of page.items) entries.set(key, value)
    }
    return { entries, changed: [] }
  },
  saveMemory({ memory, state, entries }) {
    for (const key of memory.changed.splice(0)) {
      if (key === 'note') state.note += memory.entries.get(key)
      else if (memory.entries.has(key)) entries.set(key, memory.entries.get(key))
      else entries.delete(key)
    }
  },
  streams: {
    sync: {
      inMemory: true,
      message({ memory }, { socket }, { key, value, isLate }) {
        if (!key) return socket.send([...memory.entries.values()].join(''))
        const edit = () => {
          memory.entries.set(key, value)
          memory.changed.push(key)
          socket.send(key)
        }
        if (isLate) setTimeout(edit)
        else edit()
      },
    },
  },
  calls: {
    keep({ memory }, count) {
      memory.changed.push(...[...memory.entries.keys()].slice(count))
      for (const key of memory.changed) memory.entries.delete(key)
    },
  },
})

await serve({ talk, board, document }, { graceMs: 1000 })
