// The handler of calls.mjs in TypeScript's SDK. app.py has the same.
import { defineSession, serve } from '../../../sdk/typescript/dist/index.js'

await serve({
  typescript: defineSession({
    ttlSeconds: 3600,
    state: { count: 0 },
    calls: {
      add(tx, n) {
        tx.push('count', (tx.state.count += n))
        return tx.state.count
      },
    },
  }),
})
