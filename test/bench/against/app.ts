// The app of shapes.go.
import { defineSession, query, serve, task } from 'baton-sdk'

/** Returns about 100 bytes. */
const rowOf = (id: number) => ({
  id,
  title: `card number ${id} of this board, with a few words`,
  done: false,
  votes: 0,
  tags: ['a'],
})

const counter = defineSession({
  ttlSeconds: 86_400,
  state: { total: 0, text: '', rows: [] as ReturnType<typeof rowOf>[] },
  authorize: () => 'call',
  calls: {
    add: tx => ++tx.state.total,
    set(tx, text: string) {
      tx.state.text = text
    },
    echo(tx, text: string) {
      tx.state.total++
      return text
    },
    fill(tx, count: number) {
      tx.state.rows = Array.from({ length: count }, (_, id) => rowOf(id))
    },
    start(tx, count: number) {
      for (; tx.state.total < count; tx.state.total++) tx.startTask('idle', null, { key: String(tx.state.total) })
    },
  },
  tasks: { idle: task(() => new Promise<null>(() => {}), { done() {} }) },
  queries: {
    total: view => view.state.total,
    top: query(
      ({ state }) => ({ total: state.total, top: state.rows.toSorted((a, b) => b.votes - a.votes).slice(0, 5) }),
      { shared: true },
    ),
  },
})

await serve({ counter })
console.log('app is ready')
