// Thousands of honest pages return at once to a node that has restarted. Each has a user, a session and a listener.
// It fails unless all get in again, with the node's memory below its limit.
//
//   make build sdk && node test/bench/strangers/return.mjs [--pages 5000] [--proxy]
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import net from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { connect } from '../../../sdk/typescript/dist/client.js'
import { defineSession, serve } from '../../../sdk/typescript/dist/index.js'
import { Cluster } from '../../web/cluster.mjs'
import { startIssuer } from './issuer.mjs'

const { values: options } = parseArgs({
  options: { pages: { type: 'string', default: '5000' }, proxy: { type: 'boolean' }, 'proxy-for': { type: 'string' }, 'app-for': { type: 'string' } },
})
const limitMiB = 512

if (options['proxy-for']) beProxy(Number(options['proxy-for']))
else if (options['app-for']) await beApp(options['app-for'])
else await measure(Number(options.pages))

/** Passes connections on to a port, each for another address. It is a process of its own, because of its file descriptors. */
function beProxy(port) {
  let count = 0
  const server = net.createServer(page => page.once('data', request => {
    const address = `10.${count >> 16 & 255}.${count >> 8 & 255}.${count++ & 255}`
    const node = net.connect(port, '127.0.0.1')
    node.write(request.toString('latin1').replace('\r\n', `\r\nX-Forwarded-For: ${address}\r\n`), 'latin1')
    page.pipe(node).pipe(page)
    node.on('error', () => page.destroy())
    page.on('close', () => node.destroy())
  }).on('error', () => {}))
  server.listen(0, '127.0.0.1', 8192, () => process.send(server.address().port))
  process.on('disconnect', () => process.exit())
}

/** Serves the pages' sessions. It is a process of its own, because the pages keep theirs busy. */
async function beApp(url) {
  const room = defineSession({ authorizeOpen: () => true, authorize: () => 'call', calls: { ring: tx => tx.push('rung') } })
  await serve({ room }, { nodes: [url], log: { info() {}, error() {} } })
  process.send('ready')
  process.on('disconnect', () => process.exit())
}

/** Opens a page that listens to its session. The returned function resolves when a call's push has arrived. */
function openPage(url, user, token) {
  const session = connect({ nodes: [url], credentials: token, timeoutMs: 120_000 }).session(`room:${user}`)
  const pushes = session.pushes()
  return () => Promise.all([pushes.next(), session.call('ring')])
}

async function measure(count) {
  const issuer = await startIssuer()
  const args = [...issuer.flags, '--memory-limit', `${limitMiB}MiB`]
  const cluster = await Cluster.start(1, { args: options.proxy ? [...args, '--trusted-proxies', '127.0.0.1'] : args })
  const [node] = cluster.nodes
  const env = { ...process.env, BATON_APP_TOKEN: await cluster.baton('token', 'create', 'app', '--role', 'app', '-q') }
  await once(fork(new URL(import.meta.url), ['--app-for', cluster.urls()[0]], { env }), 'message')
  const [port] = options.proxy ? await once(fork(new URL(import.meta.url), ['--proxy-for', node.port]), 'message') : [node.port]
  const pages = []
  while (pages.length < count) {
    const users = Array.from({ length: Math.min(100, count - pages.length) }, (_, i) => `user${pages.length + i}`)
    const opened = users.map(user => openPage(`http://127.0.0.1:${port}`, user, issuer.tokenOf(user)))
    await Promise.all(opened.map(ring => ring()))
    pages.push(...opened)
  }
  console.log(`${count} pages are connected; the node restarts`)
  node.proc.kill('SIGKILL')
  await node.ended
  cluster.run(node)
  const began = performance.now()
  const served = await Promise.allSettled(pages.map(ring => Promise.race([ring(), sleep(180_000).then(() => Promise.reject(new Error('no push')))])))
  const seconds = (performance.now() - began) / 1000
  const failures = served.filter(({ status }) => status === 'rejected')
  const peakMiB = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${node.proc.pid}/status`, 'utf8'))[1] >> 10
  console.log(`${count - failures.length} of ${count} pages had a call and a push within ${seconds.toFixed(1)} s; the node's peak was ${peakMiB} MiB`)
  const metrics = await fetch(`http://127.0.0.1:${node.http}/metrics`).then(response => response.text(), () => '')
  console.log(metrics.match(/^(baton_client_memory_bytes|baton_clients_shed_total|process_resident_memory_bytes).*/gm)?.join('\n') ?? 'no metrics')
  if (failures.length > 0) console.log(`the first failure: ${failures[0].reason}`)
  const hasFailed = failures.length > 0 || peakMiB >= limitMiB
  await cluster.stop(hasFailed)
  process.exit(hasFailed ? 1 : 0)
}
