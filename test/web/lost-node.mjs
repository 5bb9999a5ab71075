// Measures how long a page in Chromium stands still after the machine of its node has vanished: once while it reads
// tokens, and once while it calls. The nodes have network namespaces of their own, so run it with
//
//   make bench-lost-node AGAINST=folder
//
// The arguments are checkouts in which bin/baton and the SDK are built. Their runs alternate. TURNS is the number of
// runs of each (default 3). With OWNER=1 the lost node owns the session; otherwise it only relays.
import { execFile, execSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { launch } from './clients.mjs'

const names = ['n1', 'n2', 'n3']
const hostOf = name => `10.9.0.${name[1]}`
const urlOf = name => `http://${hostOf(name)}:7400`

function makeNetwork() {
  execSync(`set -e; mount -t tmpfs none /run; ip link set lo up
    ip link add name core address 02:00:00:00:00:fe up type bridge; ip address add 10.9.0.254/24 dev core`)
  for (const name of names)
    execSync(`set -e; ip netns add ${name}; ip link add name ${name} master core up type veth peer name eth0 netns ${name}
      ip -n ${name} address add ${hostOf(name)}/24 dev eth0; ip -n ${name} link set eth0 up; ip -n ${name} link set lo up`)
}

async function startNodes(checkout) {
  const dir = mkdtempSync(join(tmpdir(), 'baton-lost-')),
    bin = `${checkout}/bin/baton`
  const env = {
    PATH: process.env.PATH,
    BATON_PKI: `${dir}/pki`,
    BATON_ADDR: names.map(name => `${hostOf(name)}:7401`).join(),
  }
  const baton = async command => (await promisify(execFile)(bin, command.split(' '), { env })).stdout.trim()
  await baton(`pki init ${env.BATON_PKI}`)
  for (const name of names) await baton(`pki issue ${env.BATON_PKI} --name ${name} --host ${hostOf(name)}`)
  const hasFlags = (await baton('start --help')).includes('--auth-audience') // an earlier build
  const access = hasFlags ? '--auth anyone --web-origin *' : '--set auth=anyone,web-origins=*'
  env.BATON_ALLOW_PLAINTEXT = 'true' // an earlier build lacks the flag
  const nodes = names.map(name => {
    const command = `netns exec ${name} ${bin} start --name ${name} --data ${dir}/${name} --profile lan
      --user-addr ${hostOf(name)}:7400 --mgmt-addr ${hostOf(name)}:7401 --join ${env.BATON_ADDR} --bootstrap-expect 3
      --web ${access}`
    return spawn('ip', command.split(/\s+/), { env, stdio: 'ignore', detached: true })
  })
  await baton('status --wait-healthy 60s')
  const stop = async () => {
    await Promise.all(nodes.map(node => process.kill(-node.pid, 'SIGKILL') && once(node, 'exit')))
    rmSync(dir, { recursive: true, maxRetries: 5 })
  }
  return { baton, stop }
}

/** Starts an app whose stream sends ten tokens a second, and opens a session of it. */
async function startApp(checkout, baton) {
  const { defineSession, serve, task } = await import(`${checkout}/sdk/typescript/dist/index.js`)
  const { backEnd } = await import(`${checkout}/sdk/typescript/dist/backend.js`)
  const chat = defineSession({
    ttlSeconds: 3600,
    state: { calls: 0 },
    calls: { add: tx => ++tx.state.calls },
    streams: { tokens: { open: (tx, s) => void tx.startTask('write', null, { key: s.id }) } },
    tasks: {
      write: task(async t => {
        for (let sent = t.resume ?? 0; ;) {
          await sleep(100)
          await t.stream(t.key).send('token', ++sent)
        }
      }),
    },
  })
  const access = async role => ({
    nodes: names.map(urlOf),
    token: await baton(`token create ${role} --role ${role} -q`),
  })
  const app = await serve({ chat }, { ...(await access('app')), handleSignals: false, log: { info() {}, error() {} } })
  const { ticket } = await backEnd(await access('backend')).create({ id: 'chat:1' })
  return { app, ticket }
}

/** Runs in the page. The reader and the caller have a client each, so that neither helps the other. */
async function startClients(urls, ticket, losesOwner) {
  const { connect } = await import('/baton.js')
  const first = connect({ nodes: urls.n1 }).resume(ticket),
    leave = await first.join()
  const node = Object.keys(urls).findLast(name => (name === first.state.node) === losesOwner)
  await leave()
  const [reader, caller] = [1, 2].map(() => connect({ nodes: urls[node] }).resume(ticket))
  const times = (globalThis.times = { tokens: [], calls: [] })
  void (async () => {
    for await (const _ of reader.stream('tokens')) times.tokens.push(Date.now())
  })()
  void (async () => {
    for (; await caller.call('add'); await new Promise(resolve => setTimeout(resolve, 20))) times.calls.push(Date.now())
  })()
  return node
}

/** Returns the longest pauses of the tokens and the calls, in milliseconds. */
async function measure(browser, checkout) {
  const { baton, stop } = await startNodes(checkout)
  const { app, ticket } = await startApp(checkout, baton)
  const site = createServer(({ url }, response) => {
    response.setHeader('content-type', url === '/' ? 'text/html' : 'text/javascript')
    response.end(url === '/' ? '' : readFileSync(`${checkout}/gateway/web/jsclient/baton.mjs`))
  }).listen(0, '127.0.0.1')
  await once(site, 'listening')
  const page = await browser.newPage()
  page.on('pageerror', console.error)
  await page.goto(`http://127.0.0.1:${site.address().port}`)
  const urls = Object.fromEntries(names.map(name => [name, urlOf(name)]))
  const node = await page.evaluate(startClients, urls, ticket, process.env.OWNER === '1')
  const goOn = since =>
    page.waitForFunction(t => Object.values(times).every(all => all.at(-20) > t), { polling: 200 }, since)
  await goOn(0)
  const lostAt = Date.now()
  execSync(`ip link set ${node} nomaster`)
  await goOn(lostAt)
  const longest = all => Math.max(...all.map((time, i) => (time > lostAt ? time - all[i - 1] : 0)))
  const { tokens, calls } = await page.evaluate(() => times)
  await page.close()
  site.close()
  execSync(`ip link set ${node} master core`)
  void app.close()
  await stop()
  return { tokens: longest(tokens), calls: longest(calls) }
}

makeNetwork()
const browser = await launch('chromium', '--no-proxy-server')
const results = new Map(process.argv.slice(2).map(checkout => [resolve(checkout), []]))
for (let turn = 0; turn < Number(process.env.TURNS ?? 3); turn++)
  for (const [checkout, runs] of results) {
    runs.push(await measure(browser, checkout))
    console.log(checkout, runs.at(-1))
  }
for (const figure of ['tokens', 'calls']) {
  const medians = [...results.values()].map(
    runs => runs.map(run => run[figure]).sort((a, b) => a - b)[runs.length >> 1],
  )
  console.log(`${figure}: medians of ${medians.join(' and ')} ms, ratio ${(medians[0] / medians.at(-1)).toFixed(2)}`)
}
await browser.close()
process.exit()
