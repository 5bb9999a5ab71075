// The app of TestUpgrade, and its callers, on the SDK of the former release. It serves HTTP at the address in its
// argument: /backend/ID increments a counter through a back end, and /browser/ID through a browser client.
import { createServer } from 'node:http'
import { defineSession, serve } from 'baton-sdk'
import { backEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'

await serve({ counter: defineSession({ ttlSeconds: 3600, state: { n: 0 }, calls: { add: tx => ++tx.state.n } }) })

const client = backEnd()
const browser = connect({ nodes: process.env.BATON_NODES })
const resumed = new Map()

async function add(caller, id) {
  if (caller === 'backend') return client.session(`counter:${id}`).call('add', null, { open: true })
  if (!resumed.has(id)) resumed.set(id, browser.resume((await client.create('counter', { shared: true })).ticket))
  return resumed.get(id).call('add')
}

const [host, port] = process.argv[2].split(':')
createServer((request, response) => {
  const [, caller, id] = request.url.split('/')
  add(caller, id).then(
    n => response.end(String(n)),
    error => response.writeHead(500).end(`${error.code}: ${error.message}`),
  )
}).listen(Number(port), host)
