import { defineSession, serve } from 'baton-sdk'

const counter = defineSession({
  ttlSeconds: 3600,
  state: { total: 0 },
  calls: {
    add: (tx, amount: number) => (tx.state.total += amount),
    /** Keeps the thread busy for 4 ms of processor time. */
    work(tx, amount: number) {
      const used = () => process.cpuUsage().user + process.cpuUsage().system
      for (const end = used() + 4000; used() < end;);
      return (tx.state.total += amount)
    },
  },
})

await serve({ counter })
console.log('app is ready')
