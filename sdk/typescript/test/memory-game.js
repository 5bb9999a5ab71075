// The app of e2e-memory.js. It tells its parent of each build, tick and release of a world. VERSION names a method that only it has.
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { AppError, defineSession, serve } from 'baton-sdk'

const report = (event, { session, build, time }) =>
  process.send({ event, session, build, time, at: Number(process.hrtime.bigint()) })

async function mark(tx, { id, ms }) {
  tx.memory.marks.push(id)
  if (ms) await sleep(ms)
}

const game = defineSession({
  ttlSeconds: 3600,
  state: { time: 0, marks: [], timeAtLeave: 0 },
  authorize: () => 'call',
  memory({ session, state }) {
    const world = { session, build: randomUUID(), time: state.time, marks: [...state.marks] }
    world[Symbol.dispose] = () => report('free', world)
    report('build', world)
    return world
  },
  saveMemory(tx) {
    tx.state.time = tx.memory.time
    tx.state.marks = tx.memory.marks
  },
  tick: {
    hz: 50,
    run({ memory }) {
      memory.time++
      report('tick', memory)
    },
  },
  onLeave(tx) {
    tx.state.timeAtLeave = tx.state.time
  },
  calls: {
    mark,
    [`mark${process.env.VERSION}`]: mark,
    look: tx => tx.peekMemory().marks,
    spoil(tx) {
      tx.memory.marks.push('spoiled')
      throw new AppError('spoiled')
    },
    end(tx) {
      tx.destroy()
    },
  },
  queries: { saved: view => ({ ...view.state, members: view.members.length }) },
})

const log = {
  info: text => process.send({ event: 'log', text }),
  error: (text, thrown) => process.send({ event: 'log', text: `${text} ${thrown ?? ''}` }),
}
const app = await serve({ game }, { log, handleSignals: false })
process.on('disconnect', () => process.exit())
process.on('SIGTERM', async () => {
  await app.close()
  process.send({ event: 'closed' }, () => process.exit())
})
