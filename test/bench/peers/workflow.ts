// Baton's app for the part "workflow". Each call starts a workflow of ten empty steps, whose end is a push.
import { defineSession, serve, task } from 'baton-sdk'

const counter = defineSession({
  ttlSeconds: 3600,
  state: { total: 0 },
  calls: {
    add(tx, amount: number) {
      tx.startTask('run')
      return (tx.state.total += amount)
    },
  },
  tasks: {
    run: task(
      async t => {
        let steps = 0
        while (steps < 10) await t.step(`step-${steps++}`, () => {})
        return steps
      },
      { done: (tx, { result, error }) => tx.push('ended', error ?? result) },
    ),
  },
})

await serve({ counter })
console.log('app is ready')
