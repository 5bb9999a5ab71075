import { actor, setup } from 'rivetkit'

const counter = actor({
  state: { total: 0, lastKey: '' },
  actions: {
    // Rivet runs a repeated call again. A counter has one caller, so it is enough to remember the last key.
    async add(c, amount: number, idempotencyKey: string) {
      if (idempotencyKey !== c.state.lastKey) {
        c.state.total += amount
        c.state.lastKey = idempotencyKey
      }
      const total = c.state.total
      await c.saveState({ immediate: true }) // by default, Rivet replies first and saves within a second
      return total
    },
  },
})

setup({ use: { counter }, noWelcome: true }).start()
console.log('app is ready')
