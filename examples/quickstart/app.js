import { defineSession, serve } from 'baton-sdk'

const counter = defineSession({
  ttlSeconds: 3600,
  state: { count: 0 },
  authorizeOpen: () => true,
  authorize: () => 'call', // every user who has logged in
  calls: {
    add(tx, n) {
      tx.state.count += Number(n)
      tx.push('count', tx.state.count)
      return tx.state.count
    },
  },
})

await serve({ counter })
