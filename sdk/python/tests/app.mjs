import { setTimeout as sleep } from 'node:timers/promises'
import { AppError, defineSession, serve } from '../../typescript/dist/index.js'

const counter = defineSession({
  state: { count: 0 },
  authorizeOpen: () => true,
  authorize: ({ user, opener }) => user === opener && 'close',
  calls: {
    add(tx, n) {
      tx.state.count += n
      tx.push('count', tx.state.count)
      return tx.state.count
    },
    announce(tx, value) { tx.push('announced', value) },
    async addSlowly(tx, ms) {
      await sleep(ms, undefined, { signal: tx.signal })
      return ++tx.state.count
    },
    refuse() { throw new AppError('sold_out', 'no tea is left') },
    fail() { throw new Error('a bug') },
  },
  queries: {
    count: view => view.state.count,
    echo: (_view, value) => value,
  },
})

await serve({ counter })
