// The handlers of operations.go. app.py has the same.
import { defineSession, map, serve, task } from '../../../sdk/typescript/dist/index.js'

interface Item {
  sku: string
  name: string
  cents: number
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
const newItem = (i: number, cents = 350): Item => ({ sku: `sku-${i}`, name: 'n'.repeat(50), cents })

const ts = defineSession({
  ttlSeconds: 3600,
  state: { visits: 0, items: [] as Item[] },
  collections: { stock: map<Item>() },
  calls: {
    fill: (tx, count: number) => void (tx.state.items = numbers(count).map(i => newItem(i))),
    visit: tx => ++tx.state.visits,
    edit: tx => ++tx.state.items[0]!.cents,
    put: (tx, count: number) => numbers(count).forEach(i => tx.stock.set(`key-${i}`, newItem(i, ++tx.state.visits))),
    push: (tx, count: number) => numbers(count).forEach(i => tx.push('item', newItem(i))),
    alarm: (tx, count: number) => numbers(count).forEach(i => tx.setAlarm('ring', { key: `${i}`, afterMs: 600_000 })),
    tell(tx, count: number): number {
      for (let i = 0; i < count; i++) tx.send(tx.session).visit!()
      return tx.state.visits + count
    },
    tag: (tx, count: number) => tx.setListing({ tags: numbers(count).map(i => `tag-${i}`), order: ++tx.state.visits }),
    work(tx, count: number): number {
      tx.startTask('steps', count)
      return tx.state.visits + 1
    },
  },
  queries: {
    visits: view => view.state.visits,
    get: async (view, count: number) => (await Promise.all(numbers(count).map(i => view.stock.get(`key-${i}`)))).length,
  },
  alarms: { ring() {} },
  tasks: {
    steps: task(
      async (t, count: number) => {
        for (const i of numbers(count)) await t.step(`step-${i}`, () => i)
      },
      { done: tx => void tx.state.visits++ },
    ),
  },
})

await serve({ ts })
