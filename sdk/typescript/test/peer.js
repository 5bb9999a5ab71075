// The node's side of the app protocol, for tests that script it.
import { EventEmitter, on, once } from 'node:events'
import { serve } from 'baton-sdk'
import { WebSocketServer } from 'ws'

/** Listens on a free port until the test ends. `accept` returns the next connection of an app. */
export async function listen(t, options = {}) {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0, path: '/v1/apps', ...options })
  const peers = new EventEmitter(),
    accepted = on(peers, 'peer')
  server.on('connection', (socket, request) => peers.emit('peer', new Peer(socket, request)))
  await once(server, 'listening')
  t.after(() => {
    for (const socket of server.clients) socket.terminate()
    server.close()
  })
  return { url: `http://127.0.0.1:${server.address().port}`, accept: async () => (await accepted.next()).value[0] }
}

class Peer {
  #frames
  #queue = []
  #lastID = 0

  constructor(socket, request) {
    Object.assign(this, { socket, request, closed: once(socket, 'close') })
    this.#frames = on(socket, 'message')
  }

  send(...messages) {
    this.socket.send(JSON.stringify(messages))
  }

  async receiveBatch() {
    return JSON.parse((await this.#frames.next()).value[0])
  }

  async receive() {
    if (this.#queue.length === 0) this.#queue = await this.receiveBatch()
    return this.#queue.shift()
  }

  async greet(self = 'n1', nodes = [], fields = {}) {
    this.hello = await this.receive()
    this.send({ type: 'nodes', cluster: 'c0', epoch: '1', self, nodes, ...fields })
    return this
  }

  /** Returns a `run` message for the session `s:1`. */
  run(name, fields) {
    return {
      type: 'run',
      id: ++this.#lastID,
      kind: 'call',
      session: 's:1',
      name,
      input: null,
      version: 'v1',
      ...fields,
    }
  }

  exchange(name, fields) {
    this.send(this.run(name, fields))
    return this.receive()
  }
}

/** Starts an app that is closed when the test ends. `started` resolves to the app, and `lines` is its log. */
export function startApp(t, types, nodes, options) {
  const lines = [],
    log = (...parts) => lines.push(parts.join(' '))
  const started = serve(types, {
    nodes,
    token: 'secret',
    handleSignals: false,
    graceMs: 0,
    log: { info: log, error: log },
    ...options,
  })
  t.after(async () => (await started).close())
  return { started, lines }
}

/** Connects an app that has the session type `s` to one scripted node. */
export async function connectApp(t, s, options) {
  const node = await listen(t)
  const { started, lines } = startApp(t, { s }, node.url, options)
  const peer = await (await node.accept()).greet()
  return { node, peer, lines, app: await started }
}

/** Returns a promise with a method `open` that resolves it. */
export function gate() {
  let open
  return Object.assign(
    new Promise(resolve => {
      open = resolve
    }),
    { open },
  )
}
