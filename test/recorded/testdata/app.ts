// The workflow of test/recorded in TypeScript. cluster_test.go describes it.
import { randomUUID } from 'node:crypto'
import { defineSession, serve, task } from '../../../sdk/typescript/dist/index.js'

const day = 86_400_000

const order = defineSession({
  ttlSeconds: 90 * 86_400,
  state: { receipt: '', shipped: '' },
  calls: {
    place: tx => void tx.startTask('checkout', null),
    paid: (tx, receipt: string) => void (tx.state.receipt = receipt),
    approve: tx => void tx.resolve('checkout', 'approval', 'yes'),
  },
  queries: { state: view => view.state },
  tasks: {
    checkout: task(
      async t => {
        const receipt = await t.step('charge', () => randomUUID())
        await t.commit('paid', 'paid', receipt)
        return `${receipt} ${await t.waitFor<string>('approval', { timeoutMs: 30 * day })}`
      },
      { done: (tx, { result }) => void (tx.state.shipped = result ?? 'failed') },
    ),
  },
})

await serve({ typescript: order })
process.stdin.resume().on('end', () => process.exit())
