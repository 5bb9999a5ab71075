// The handlers of handlers_test.go, in an app.
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSession, relay, serve, shape } from '../../sdk/typescript/dist/index.js'

process.stdin.resume().on('end', () => process.exit())

// A method of the nodes takes precedence, so those of the app have other names; see methodOf.
const prefixed = handlers =>
  Object.fromEntries(Object.entries(handlers).map(([name, handler]) => [`app.${name}`, handler]))

await serve({
  typescript: defineSession({
    ttlSeconds: 3600,
    state: { n: 0, users: {} },
    authorize: ({ id, user, opener, state }) => id.includes('doc') && (user === opener ? 'close' : state.users[user]),
    authorizeOpen: ({ id, user }) => id.endsWith(user),
    signals: prefixed({ cursor: relay(), ping: shape(), pong: shape() }),
    onSignal: prefixed({ ping: (live, n, { tab }) => live.to({ tab }).sendSignal('app.pong', n) }),
    calls: prefixed({
      share(tx, { user, permission = '' }) {
        tx.state.users[user] = permission
        tx.expel(user)
        tx.push('counted', ++tx.state.n)
        return { n: tx.state.n }
      },
      whisper(tx, { user, pushes = 1 }) {
        const { tab } = tx.member,
          n = ++tx.state.n
        for (let i = 0; i < pushes; i++) tx.to(user ?? { tab }).push('counted', n)
        return { n, tab }
      },
      async add(tx, { sleepMs, replyBytes = 0 }) {
        if (sleepMs) await sleep(sleepMs)
        tx.push('counted', ++tx.state.n)
        return { n: tx.state.n, padding: 'x'.repeat(replyBytes) }
      },
    }),
    queries: prefixed({ count: view => ({ n: view.state.n }) }),
  }),
})
