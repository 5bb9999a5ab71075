import { actor, setup } from 'rivetkit'
import { db } from 'rivetkit/db'

// One SQL statement is Rivet's cheapest write that is durable before the reply. It saves `c.state` a second after the reply, unless
// the action awaits `saveState`, which costs more.
const counter = actor({
  db: db({
    async onMigrate(sql) {
      await sql.execute('CREATE TABLE IF NOT EXISTS counter (id INTEGER PRIMARY KEY, total INTEGER, last_key TEXT)')
      await sql.execute("INSERT OR IGNORE INTO counter VALUES (1, 0, '')")
    },
  }),
  actions: {
    // Rivet runs a repeated call again. A counter has one caller, so it is enough to remember the last key.
    async add(c, amount: number, idempotencyKey: string) {
      const update =
        'UPDATE counter SET total = total + iif(last_key = ?, 0, ?), last_key = ? WHERE id = 1 RETURNING total'
      const [row] = await c.db.execute(update, idempotencyKey, amount, idempotencyKey)
      return row.total
    },
  },
})

setup({ use: { counter }, noWelcome: true }).start()
console.log('app is ready')
