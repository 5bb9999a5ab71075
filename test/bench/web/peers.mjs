// The servers that are compared, and one client for each of them.
import { spawn } from 'node:child_process'
import { Centrifuge } from 'centrifuge'
import { io } from 'socket.io-client'
import { WebSocket } from 'ws'
import { connect, Keys } from '../../../gateway/web/jsclient/baton.mjs'
import { Cluster, freePort } from '../../web/cluster.mjs'

/** The program that main.go makes. */
export const helper = new URL('../../../bin/bench-web', import.meta.url).pathname

export const sleep = ms => new Promise(done => setTimeout(done, ms))

/** One server process. */
class Single {
  async start() {
    this.port = await freePort()
    await this.run()
  }
  async run() {
    const [program, ...args] = this.command(this.port)
    this.proc = spawn(program, args, { stdio: ['ignore', 'ignore', 'inherit'] })
    this.ended = new Promise(done => this.proc.once('exit', done))
    while (
      !(await fetch(`http://127.0.0.1:${this.port}/`).then(
        () => true,
        () => false,
      ))
    )
      await sleep(5)
  }
  async end(signal) {
    this.proc.kill(signal)
    await this.ended
  }
  async deploy() {
    await this.end('SIGTERM')
    await this.run()
  }
  async crash() {
    await this.end('SIGKILL')
    await this.run()
  }
  stop() {
    return this.end('SIGKILL')
  }
}

export class SocketIO extends Single {
  name = 'Socket.IO 4.8'
  protocol = 'socketio'
  command(port) {
    return [process.execPath, new URL('socketio.mjs', import.meta.url).pathname, port]
  }
  async join(receive) {
    const s = io(`http://127.0.0.1:${this.port}`, { transports: ['websocket'], retries: 1000, ackTimeout: 1000 })
    s.on('said', receive)
    await new Promise(done => s.once('connect', done))
    return { say: n => s.emitWithAck('say', n), count: () => s.emitWithAck('count'), leave: () => s.close() }
  }
}

export class CentrifugeServer extends Single {
  name = 'centrifuge'
  protocol = 'centrifuge'
  command(port) {
    return [helper, 'serve', '127.0.0.1:' + port]
  }
  async join(receive) {
    const c = new Centrifuge(`ws://127.0.0.1:${this.port}/connection/websocket`, { websocket: WebSocket })
    const room = c.newSubscription('room')
    room.on('publication', p => receive(p.data))
    const subscribed = new Promise(done => room.once('subscribed', done))
    room.subscribe()
    c.connect()
    await subscribed
    // It leaves it to the application to repeat what failed.
    const say = async n => {
      while (
        !(await room.publish(n).then(
          () => true,
          () => false,
        ))
      )
        await sleep(50)
    }
    return { say, count: async () => (await c.rpc('count', null)).data, leave: () => c.disconnect() }
  }
}

export class BareQUIC extends Single {
  command(port) {
    return [helper, 'bare', '127.0.0.1:' + port]
  }
}

export class Baton {
  name = 'Baton'
  protocol = 'baton'
  async start(nodes) {
    this.cluster = await Cluster.start(nodes)
    ;[{ user: this.port, proc: this.proc }] = this.cluster.nodes
  }
  async join(receive) {
    const s = (this.session = await connect({ nodes: this.cluster.urls() }).create())
    await s.join()
    const listen = async () => {
      for await (const event of s.pushes({ after: 0 })) receive(event.value)
    }
    listen().catch(() => {}) // the cluster has stopped
    return {
      say: n => Promise.all([s.call('kv.push', n), new Keys(s).incr('said')]),
      count: () => new Keys(s).get('said'),
      leave: () => s.destroy(),
    }
  }
  async deploy() {
    for (const n of this.cluster.nodes) await this.cluster.restart(n.name, 'SIGTERM')
  }
  crash() {
    return this.cluster.restart(this.session.state.node, 'SIGKILL')
  }
  stop() {
    return this.cluster.stop()
  }
}
