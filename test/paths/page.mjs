// The driver of the page's client. It reads a request from each line, and writes lines with the request's id.
import { createInterface } from 'node:readline'
import { connect } from '../../sdk/typescript/dist/client.js'

const clients = new Map(),
  sessions = new Map(),
  running = new Map(),
  seen = new Map(),
  refusals = new Map()
const write = message => process.stdout.write(JSON.stringify(message) + '\n')

const leaves = new Map()

/** Makes a handle a member until the operation `leave`, as an attached client in Go is. */
async function join(session) {
  if (!leaves.has(session)) leaves.set(session, await sessions.get(session).join({ wait: false }))
}

const operations = {
  dial: ({ client, nodes, credentials }) =>
    void clients.set(client, connect({ nodes, credentials: credentials || undefined, timeoutMs: 60_000 })),
  async open({ client, session, name }, signal) {
    sessions.set(session, await clients.get(client).create({ id: name, signal }))
    await join(session)
  },
  resume: ({ client, session, ticket }) => void sessions.set(session, clients.get(client).resume(ticket)),
  login: ({ client, session, name }) => void sessions.set(session, clients.get(client).session(name, { open: true })),
  call: ({ session, name, input }, signal) => sessions.get(session).call(name, input, { signal }),
  query: ({ session, name, input }, signal) => sessions.get(session).query(name, input, { signal }),
  async listen({ id, session }, signal) {
    for await (const push of sessions.get(session).pushes({ signal }))
      write({ id, more: true, gap: push.type === 'gap', value: { n: push.value } })
    throw Object.assign(new Error('the pushes have ended'), { code: 'session_closed' })
  },
  // As in Go, the next signal reports the refusal of an earlier signal.
  signal({ session, name, input }) {
    const handle = sessions.get(session),
      refusal = refusals.get(session)
    handle.onerror = error => refusals.set(session, error)
    if (refusals.delete(session)) throw refusal
    if (name) return handle.sendSignal(name, input)
    handle.setPresence(input)
    return join(session)
  },
  seen({ session, input: names }) {
    if (!seen.has(session)) {
      const got = { signals: '', presence: '' }
      seen.set(session, got)
      for (const name of names)
        sessions.get(session).onSignal(name, (n, from) => {
          got.signals += ` ${name}=${n}@${from?.identity ?? ''} `
        })
      sessions.get(session).onPresence(others => {
        got.presence = others.map(({ value, identity }) => ` =${value}@${identity} `).join('')
      })
    }
    return { padding: Object.values(seen.get(session)).join('') }
  },
  async leave({ session }) {
    await join(session)
    sessions.get(session).setPresence(undefined)
    await leaves.get(session)()
    leaves.delete(session)
  },
  cancel: ({ request }) => void running.get(request)?.abort(),
}

async function serve(request) {
  const { id, operation } = request,
    controller = new AbortController()
  running.set(id, controller)
  try {
    write({ id, value: await operations[operation](request, controller.signal) })
  } catch (error) {
    write({ id, code: typeof error.code === 'string' ? error.code : 'internal', message: error.message })
  }
  running.delete(id)
}

for await (const line of createInterface({ input: process.stdin })) serve(JSON.parse(line))
process.exit()
