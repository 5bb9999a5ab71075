// Thousands of honest pages return at once to a node that has restarted. Each has a user, a session and a listener.
// It fails unless all get in again, with the node's memory below its limit.
//
//   make build sdk && node test/bench/abuse/return.mjs [--pages 5000] [--proxy]
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import net from 'node:net'
import { setPriority } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { connect } from '../../../sdk/typescript/dist/client.js'
import { defineSession, serve } from '../../../sdk/typescript/dist/index.js'
import { Cluster } from '../../web/cluster.mjs'
import { createIssuer } from './issuer.mjs'

const { values: options } = parseArgs({
  options: {
    pages: { type: 'string', default: '5000' },
    proxy: { type: 'boolean' },
    'proxy-for': { type: 'string' },
    'app-for': { type: 'string' },
    'pages-for': { type: 'string' },
  },
})
const limitMiB = 512
const timeoutMs = 120_000
// One thread is too slow for all pages: it would miss their timeouts, whatever the node does.
const pagesPerProcess = 1000

if (options['proxy-for']) beProxy(Number(options['proxy-for']))
else if (options['app-for']) await beApp(options['app-for'])
else if (options['pages-for']) await bePages(options['pages-for'])
else await measure(Number(options.pages))

/** Passes connections on to a port, each for another address. It is a process of its own, because of its file descriptors. */
function beProxy(port) {
  let count = 0
  const server = net.createServer(page =>
    page
      .once('data', request => {
        const address = `10.${(count >> 16) & 255}.${(count >> 8) & 255}.${count++ & 255}`
        const node = net.connect(port, '127.0.0.1')
        node.write(request.toString('latin1').replace('\r\n', `\r\nX-Forwarded-For: ${address}\r\n`), 'latin1')
        page.pipe(node).pipe(page)
        node.on('error', () => page.destroy())
        page.on('close', () => node.destroy())
      })
      .on('error', () => {}),
  )
  server.listen(0, '127.0.0.1', 8192, () => process.send(server.address().port))
  process.on('disconnect', () => process.exit())
}

/** Serves the pages' sessions. */
async function beApp(url) {
  const room = defineSession({
    ttlSeconds: 3600,
    authorizeOpen: () => true,
    authorize: () => 'call',
    calls: { ring: tx => tx.push('rung') },
  })
  await serve({ room }, { nodes: [url], log: { info() {}, error() {} } })
  process.send('ready')
  process.on('disconnect', () => process.exit())
}

/** Opens a page that listens to its session. The returned function resolves when a call's push has arrived. */
function openPage(url, user, token) {
  const session = connect({ nodes: [url], credentials: token, timeoutMs }).session(`room:${user}`, { open: true })
  const pushes = session.pushes()
  return () => Promise.all([pushes.next(), session.call('ring')])
}

/** Opens a page for each user that the parent sends. At its next message all pages call, and it gets their errors. */
async function bePages(url) {
  process.on('disconnect', () => process.exit())
  setPriority(19) // real pages take no processor time from a node
  process.send('listening')
  const [users] = await once(process, 'message')
  const pages = []
  while (users.length > 0) {
    const opened = users.splice(0, 50).map(({ name, token }) => openPage(url, name, token))
    await Promise.all(opened.map(ring => ring()))
    pages.push(...opened)
  }
  process.send('connected')
  await once(process, 'message')
  const tooLate = sleep(timeoutMs).then(() => Promise.reject(new Error('no push')))
  const outcomes = await Promise.allSettled(pages.map(ring => Promise.race([ring(), tooLate])))
  process.send(outcomes.filter(({ status }) => status === 'rejected').map(({ reason }) => String(reason)))
}

/** Starts this file in a role, and returns the process and its first message. */
async function startChild(role, target, env) {
  const child = fork(new URL(import.meta.url), [role, target], { env })
  process.once('exit', () => child.kill('SIGKILL'))
  const [message] = await once(child, 'message')
  return { child, message }
}

async function ask(child, message) {
  child.send(message)
  return (await once(child, 'message'))[0]
}

async function measure(count) {
  const issuer = createIssuer()
  const args = [...issuer.flags, '--profile', 'lan', '--memory-limit', `${limitMiB}MiB`]
  const cluster = await Cluster.start(1, {
    args: options.proxy ? [...args, '--set', 'trusted-proxies=127.0.0.1'] : args,
  })
  const [node] = cluster.nodes
  await startChild('--app-for', cluster.urls()[0], {
    ...process.env,
    BATON_APP_TOKEN: await cluster.baton('token', 'create', 'app', '--role', 'app', '-q'),
  })
  const port = options.proxy ? (await startChild('--proxy-for', node.port)).message : node.port
  const users = Array.from({ length: count }, (_, i) => ({ name: `user${i}`, token: issuer.tokenOf(`user${i}`) }))
  const browsers = await Promise.all(
    Array.from({ length: Math.ceil(count / pagesPerProcess) }, async () => {
      const { child } = await startChild('--pages-for', `http://127.0.0.1:${port}`)
      await ask(child, users.splice(0, pagesPerProcess))
      return child
    }),
  )

  // The pages are paused until the node serves again, so that all return in the same moment.
  console.log(`${count} pages are connected; the node restarts`)
  for (const child of browsers) child.kill('SIGSTOP')
  node.proc.kill('SIGKILL')
  await node.ended
  cluster.run(node)
  await cluster.healthy()
  for (const child of browsers) child.kill('SIGCONT')
  const began = performance.now()
  const failures = (await Promise.all(browsers.map(child => ask(child, 'call')))).flat()
  const seconds = (performance.now() - began) / 1000

  const peakMiB = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${node.proc.pid}/status`, 'utf8'))[1] >> 10
  console.log(
    `${count - failures.length} of ${count} pages had a call and a push within ${seconds.toFixed(1)} s; the node's peak was ${peakMiB} MiB`,
  )
  const metrics = await fetch(`http://127.0.0.1:${node.http}/metrics`).then(
    response => response.text(),
    () => '',
  )
  console.log(
    metrics
      .match(/^(baton_client_memory_bytes|baton_clients_shed_total|process_resident_memory_bytes).*/gm)
      ?.join('\n') ?? 'no metrics',
  )
  if (failures.length > 0) console.log(`the first failure: ${failures[0]}`)
  const hasFailed = failures.length > 0 || peakMiB >= limitMiB
  await cluster.stop(hasFailed)
  process.exit(hasFailed ? 1 : 0)
}
