// A journal, like that of node.go.
import { defineSession, list, serve } from '../../sdk/typescript/dist/index.js'

const journal = defineSession({
  ttlSeconds: 3600,
  state: { last: '' },
  collections: { items: list() },
  calls: {
    append(tx, item) {
      tx.state.last = item
      return tx.items.append(item)
    },
  },
  queries: { item: (view, n) => view.items.get(n) },
})

await serve({ journal })
