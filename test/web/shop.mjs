// A small shop for the tests and screenshots of the dashboard: three nodes, and an app that uses the
// app protocol directly.
import { WebSocket } from 'ws'
import { connect } from './baton.mjs'
import { Cluster } from './cluster.mjs'
import { sleep } from './watch.mjs'

const never = () => new Promise(() => {})

/** The handlers of the type cart. Each returns the fields of a result. */
const calls = {
  add: item => ({ put: { items: [item], updated: Date.now() } }),
  quote: () => sleep(80 + 100 * Math.random()),
  redeem: code => (code === 'valid' ? {} : { error: { code: 'bad_coupon', message: 'no such coupon' } }),
  checkout: order => ({
    put: { address: { street: '12 Analytical Row', city: 'London' } },
    alarms: [
      { name: 'abandon', after_ms: 45 * 60_000 },
      { name: 'reprice', after_ms: 300_000, every_ms: 300_000 },
    ],
    tasks: [{ name: 'charge', key: order }],
  }),
  export: never,
}
const names = (...list) => Object.fromEntries(list.map(name => [name, {}]))
const hello = {
  type: 'hello',
  name: 'shop',
  version: '1',
  types: { cart: { calls: names(...Object.keys(calls)), alarms: names('abandon', 'reprice'), tasks: names('charge') } },
}

/** Keeps an app connected to a node. Its tasks never end. */
function serve(url, token) {
  const socket = new WebSocket(url.replace('http', 'ws') + '/v1/apps', 'baton-app.1', {
    headers: { authorization: `Bearer ${token}` },
  })
  const send = message => socket.send(JSON.stringify([message]), () => {})
  socket
    .on('open', () => send(hello))
    .on('error', () => {})
    .on('close', () => setTimeout(serve, 100, url, token))
  socket.on('message', data =>
    JSON.parse(data)
      .filter(m => m.type === 'run')
      .forEach(async run => send({ type: 'result', id: run.id, ...(await calls[run.name]?.(run.input)) })),
  )
}

export class Shop {
  static async start() {
    const shop = new Shop(),
      cluster = (shop.cluster = await Cluster.start(3, { args: ['--set', 'handler-timeout=2s'] }))
    shop.backendToken = await cluster.baton('token', 'create', 'backend')
    shop.dashboardToken = await cluster.baton('token', 'create', 'team', '--role', 'dashboard')
    const appToken = await cluster.baton('token', 'create', 'shop', '--role', 'app', '--prefix', 'cart:')
    for (const url of cluster.urls()) serve(url, appToken)
    return shop
  }

  dashboardURL(name) {
    return `http://127.0.0.1:${this.cluster.node(name).http}/dashboard/`
  }

  /** Calls a method through the HTTP API of any node, and returns the status. */
  async call(session, method, input) {
    const urls = this.cluster.urls(),
      url = urls[Math.floor(Math.random() * urls.length)]
    const response = await fetch(`${url}/v1/sessions/${encodeURIComponent(session)}/calls/${method}?open`, {
      method: 'POST',
      headers: { authorization: `Bearer ${this.backendToken}` },
      body: JSON.stringify(input),
    })
    await response.arrayBuffer()
    return response.status
  }

  /** Opens a session, and returns its attached client. */
  async attach(id, identity) {
    const session = await connect({
      nodes: this.cluster.urls(),
      credentials: await this.cluster.baton('token', 'create', '--role', 'open', id, '--identity', identity),
    }).create({ id })
    await session.join()
    return session
  }

  /** Moves a session to the leader, kills the leader and starts it again. It returns the node's name. */
  async crashLeaderWith(id) {
    const { leader } = JSON.parse(await this.cluster.baton('status', '--json'))
    if (JSON.parse(await this.cluster.baton('session', 'show', id, '--json')).owner !== leader)
      await this.cluster.baton('migrate', id, '--to', leader)
    const node = this.cluster.node(leader)
    node.proc.kill('SIGKILL')
    await node.ended
    // A node that returns before the failover would get its sessions back without one.
    const ownerOf = () =>
      this.cluster.baton('session', 'show', id, '--json').then(
        out => JSON.parse(out).owner,
        () => '',
      )
    while (['', leader].includes(await ownerOf())) await sleep(50)
    this.cluster.run(node)
    await this.cluster.healthy()
    return leader
  }
}
