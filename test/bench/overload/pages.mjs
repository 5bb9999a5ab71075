// The pages of the benchmark: node pages.mjs USERS SESSIONS, with BATON_NODES and BATON_TOKEN.
//
// It prints a line when the sessions are open. Then each line "ID SESSION METHOD TIMEOUT_MS" of its input makes a call,
// whose outcome it prints as "ID ok" or "ID CODE".
import { createInterface } from 'node:readline'
import { backEnd } from '../../../sdk/typescript/dist/backend.js'
import { connect } from '../../../sdk/typescript/dist/client.js'

const [userCount, sessionCount] = process.argv.slice(2).map(Number)
const nodes = process.env.BATON_NODES.split(',')
const issuer = backEnd()

const users = Array.from({ length: userCount }, (_, i) =>
  connect({
    nodes: nodes[i % nodes.length],
    credentials: id => issuer.session(id).openToken({ identity: `user${i}` }),
  }),
)
const sessions = new Array(sessionCount)

const unopened = sessions.keys()
async function openSessions() {
  for (const i of unopened) {
    const session = (sessions[i] = await users[i % userCount].create({ id: `counter:page-${i}`, ttlSeconds: 3600 }))
    await session.join()
    if (session.state.is !== 'live') throw new Error(`${session.id} has no WebSocket: it is ${session.state.is}`)
  }
}
await Promise.all(Array.from({ length: 16 }, openSessions))
console.log('ready')

for await (const line of createInterface({ input: process.stdin })) {
  const [id, session, method, timeoutMs] = line.split(' ')
  sessions[session].call(method, 1, { timeoutMs: Number(timeoutMs) }).then(
    () => console.log(id, 'ok'),
    error => console.log(id, error.code),
  )
}
process.exit()
