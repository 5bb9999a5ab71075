// The app that e2e.js deploys and kills.
import { defineSession, PermanentError, serve, task } from 'baton-sdk'
import { counter } from './counter.js'
import { library } from './library.js'

const job = defineSession({
  ttlSeconds: 3600,
  calls: {
    pid: () => process.pid,
    die: () => process.kill(process.pid, 'SIGKILL'),
    large: (_, length) => '"['.repeat(length / 2),
    deep: (_, depth) => JSON.parse('['.repeat(depth) + ']'.repeat(depth)),
    start: tx => tx.startTask('wait'),
  },
  tasks: {
    // The first attempt emits its pid, and ends on SIGUSR2. A later attempt returns the checkpoint.
    wait: task(
      async t => {
        if (t.resume) return t.resume
        const signalled = new Promise(resolve => process.once('SIGUSR2', resolve))
        await t.checkpoint('resumed')
        await t.emit(process.pid)
        await signalled
        return 'finished'
      },
      { backoffMs: 10, done: (tx, { result, error }) => tx.push('done', error ?? result) },
    ),
  },
})

// The handlers of an order fail until the call `fix`; permanently, if it has the hook.
function apply(tx, value) {
  if (!tx.state.fixed) throw new (tx.session.startsWith('hooked:') ? PermanentError : Error)('a bug')
  tx.push('applied', value)
}
const order = {
  ttlSeconds: 3600,
  state: { fixed: false },
  calls: {
    pay(tx) {
      tx.startTask('charge', 9)
      tx.setAlarm('renew', { afterMs: 0, input: 'r' })
    },
    fix(tx) {
      tx.state.fixed = true
    },
  },
  alarms: { renew: apply },
  tasks: { charge: task(() => 'receipt', { done: (tx, { result }) => apply(tx, result) }) },
}
const hooked = defineSession({ ttlSeconds: 3600, ...order, onFailure: (tx, failure) => tx.push('failure', failure) })

await serve({ tally: counter, job, order: defineSession(order), hooked, library })
