import { defineSession, serve } from 'baton-sdk'

const counter = defineSession({
  state: { total: 0 },
  calls: { add: (tx, amount: number) => (tx.state.total += amount) },
})

await serve({ counter })
console.log('app is ready')
