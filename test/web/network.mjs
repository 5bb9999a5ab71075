// A network between pages and nodes, which can lose its TCP connections. It also forwards UDP, because nodes relay to each
// other's advertised addresses.
import { createSocket } from 'node:dgram'
import { connect, createServer } from 'node:net'
import { freePort } from './cluster.mjs'

const host = '127.0.0.1'

export class Network {
  #age = 0
  #delayMs

  /** The bytes of TCP connections arrive `delayMs` late, in each direction. */
  constructor({ delayMs = 0 } = {}) {
    this.#delayMs = delayMs
  }

  /** Silences all connections, as if the client had a new address: their packets are lost. New connections work. */
  changeAddress() {
    this.#age++
  }

  /** Forwards a new port to a port of a node, and returns it. */
  async forward(to) {
    const port = await freePort()
    this.#tcp(port, to)
    this.#datagrams(port, to)
    return port
  }

  #tcp(port, to) {
    createServer(client => {
      const age = this.#age,
        node = connect(to, host)
      for (const [from, into] of [
        [client, node],
        [node, client],
      ]) {
        from.setNoDelay()
        from.on('data', b => age === this.#age && this.#deliver(() => into.write(b)))
        from.on('close', () => age === this.#age && this.#deliver(() => into.destroy()))
        from.on('error', () => {}) // close follows
      }
    }).listen(port, host)
  }

  // Timers with the same delay run in order.
  #deliver(action) {
    if (this.#delayMs > 0) setTimeout(action, this.#delayMs)
    else action()
  }

  #datagrams(port, to) {
    const near = createSocket('udp4').bind(port, host),
      clients = new Map()
    near.on('message', (b, from) => {
      if (!clients.has(from.port)) {
        const far = createSocket('udp4')
        far.on('message', b => near.send(b, from.port, from.address))
        clients.set(from.port, b => far.send(b, to, host))
      }
      clients.get(from.port)(b)
    })
  }
}
