// The handlers of handlers_test.go, in an app.
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSession, serve } from '../../sdk/typescript/dist/index.js'

process.stdin.resume().on('end', () => process.exit())

await serve({
  app: defineSession({
    state: { n: 0 },
    calls: {
      async add(tx, { sleepMs, replyBytes = 0 }) {
        if (sleepMs) await sleep(sleepMs)
        tx.push('counted', ++tx.state.n)
        return { n: tx.state.n, padding: 'x'.repeat(replyBytes) }
      },
    },
    queries: { count: view => ({ n: view.state.n }) },
  }),
})
