// An application that admits every user to every session, and bounds nothing itself.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSession, list, serve, task } from '../../sdk/typescript/dist/index.js'

const randomText = length => randomBytes(length).toString('base64').slice(0, length)

function countOutcome(tx, { error }) {
  tx.state.tasks++
  if (error) tx.state.error = `${error.code}: ${error.message}`
}

const room = defineSession({
  ttlSeconds: 'never',
  state: { text: '', notes: 0, alarms: 0, tasks: 0, error: '' },
  collections: { notes: list() },
  authorizeOpen: () => true,
  authorize: () => 'call',
  calls: {
    append(tx, bytes) {
      tx.notes.append(randomText(bytes))
      tx.state.notes++
    },
    setText(tx, bytes) {
      tx.state.text = randomText(bytes)
    },
    startTasks(tx, { name, count = 1, input = null }) {
      for (let i = 0; i < count; i++) tx.startTask(name, input, { key: randomBytes(6).toString('hex') })
    },
    setAlarms(tx, { count = 1, ...options }) {
      for (let i = 0; i < count; i++) tx.setAlarm('ring', { afterMs: 100, key: `${i}`, ...options })
    },
    // Each receiver of this chain letter opens two further sessions.
    forward(tx, bytes) {
      tx.notes.append(randomText(bytes))
      for (let i = 0; i < 2; i++) tx.send(room, `room:${randomBytes(8).toString('hex')}`, { open: true }).forward(bytes)
    },
  },
  queries: { counts: ({ state: { notes, alarms, tasks, error } }) => ({ notes, alarms, tasks, error }) },
  alarms: {
    ring(tx, bytes) {
      if (bytes) tx.notes.append(randomText(bytes))
      tx.state.alarms++
    },
  },
  streams: {
    tokens: {
      open(tx, s, options) {
        tx.startTask('produce', options, { key: s.id })
      },
    },
  },
  tasks: {
    hang: task(async t => void (await once(t.signal, 'abort'))),
    pause: task((_, ms) => sleep(ms), { attempts: 1, done: countOutcome }),
    answer: task((t, bytes) => t.call('append', bytes), { attempts: 1, done: countOutcome }),
    produce: task(
      async (t, { bytes, everyMs }) => {
        for (let number = (t.resume ?? 0) + 1; ; number++) {
          await t.stream(t.key).send({ number, text: randomText(bytes) }, number)
          await sleep(everyMs)
        }
      },
      { done: (tx, { key, error }) => tx.stream(key)?.fail(error) },
    ),
  },
})

await serve({ room }, { log: { info() {}, error() {} } })
process.send('ready')
process.on('disconnect', () => process.exit())
