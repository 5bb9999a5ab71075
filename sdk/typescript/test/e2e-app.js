// The app that e2e.js deploys and kills.
import { defineSession, serve, task } from 'baton-sdk'
import { counter } from './counter.js'

const job = defineSession({
  calls: {
    pid: () => process.pid,
    die: () => process.kill(process.pid, 'SIGKILL'),
    large: (_, length) => '"['.repeat(length / 2),
    deep: (_, depth) => JSON.parse('['.repeat(depth) + ']'.repeat(depth)),
    start: tx => tx.startTask('wait'),
  },
  tasks: {
    // The first attempt emits its pid, and ends on SIGUSR2. A later attempt returns the checkpoint.
    wait: task(async t => {
      if (t.resume) return t.resume
      const signalled = new Promise(resolve => process.once('SIGUSR2', resolve))
      await t.checkpoint('resumed')
      await t.emit(process.pid)
      await signalled
      return 'finished'
    }, { backoffMs: 10, done: (tx, { result, error }) => tx.push('done', error ?? result) }),
  },
})

await serve({ tally: counter, job })
