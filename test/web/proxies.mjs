// Pages in Chromium get 10,000 pushes behind nginx, HAProxy, Caddy and Traefik, each with default settings and with its
// recipe, while the nodes restart and are killed, and the proxies reload and are killed. Behind each proxy, one page
// uses /baton.js and one the EventSource of docs/reference/http.md. The back ends send the pushes through the same proxies,
// and rotate and load the cookies of logins on their sockets. Arguments select among the proxies.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, get } from 'node:http'
import { backEnd, rotatedCookie } from '../../sdk/typescript/dist/backend.js'
import { launch } from './clients.mjs'
import { Cluster } from './cluster.mjs'
import { proxyNames, ReverseProxy } from './proxy.mjs'
import { say, sleep, table } from './watch.mjs'

process.setMaxListeners(20) // each proxy ends with this process

const total = 10_000,
  limitSeconds = 600
// The pause of each back end spreads a step's pushes over the whole disturbance.
const pauseMs = 20
const eventSourceCode = readFileSync(new URL('../../docs/reference/http.md', import.meta.url), 'utf8').match(
  /## Pushes[^]*?```js\n([^]*?)```/,
)[1]

/** Runs in a page. A push is the number of its back end, and that back end's count. */
async function follow(node, ticket, eventSourceCode) {
  const seen = (window.seen = { pushes: 0, calls: 0, silenceMs: 0, wrong: [] }),
    counts = {}
  let last
  const show = ({ value: [writer, count] }) => {
    seen.pushes++
    if (count !== (counts[writer] = (counts[writer] ?? 0) + 1))
      seen.wrong.push(`push ${count} of back end ${writer} came in place of ${counts[writer]}`)
    seen.silenceMs = Math.max(seen.silenceMs, performance.now() - (last ?? Infinity))
    last = performance.now()
  }
  window.beginStep = () => {
    last = performance.now()
  }
  const fail = what => seen.wrong.push(String(what))
  if (eventSourceCode) {
    const opened = new Promise(done => {
      window.EventSource = class extends EventSource {
        constructor(url) {
          super(url).addEventListener('position', done)
        }
      }
    })
    new (async () => {}).constructor('node', 'show', 'reloadState', eventSourceCode)(node, show, () =>
      fail('a gap'),
    ).catch(fail)
    return opened.then(() => {})
  }
  const { connect, Keys } = await import(node + '/baton.js')
  const session = connect({ timeoutMs: 60_000 }).resume(ticket)
  const read = async () => {
    for await (const event of session.pushes({ after: 0 })) event.type === 'gap' ? fail('a gap') : show(event)
  }
  const call = async () => {
    for (; (await new Keys(session).incr(node)) === ++seen.calls;) await new Promise(done => setTimeout(done, 100))
    fail(`call ${seen.calls} did not take effect once`)
  }
  for (const loop of [read, call]) loop().catch(fail)
}

/** Has a login whose cookie changes with each page. */
class Visitor {
  constructor(logins) {
    this.logins = logins
    this.change = { newCookie: crypto.randomUUID(), user: 'ada', value: new Uint8Array([0]) }
  }

  async visit() {
    const { newCookie: cookie, user, value } = this.change
    const { outcome, id } = await this.logins.save(this.change)
    assert.equal(outcome, 'done')
    assert.deepEqual([...(await this.logins.load(cookie)).value], [...value])
    this.change = { cookie, newCookie: rotatedCookie(id), loadedUser: user, user, value: value.map(n => n + 1) }
  }
}

/** Reports whether a proxy passes a back end's socket. */
async function passesSocket(proxy, token) {
  const headers = {
    authorization: 'Bearer ' + token,
    connection: 'Upgrade',
    upgrade: 'websocket',
    'sec-websocket-version': 13,
    'sec-websocket-key': btoa('sixteen bytes...'),
    'sec-websocket-protocol': 'baton-backend.1',
  }
  const request = get(proxy.url + '/v1/socket', { headers })
  const [response] = await Promise.race([once(request, 'upgrade'), once(request, 'response')])
  response.socket.destroy()
  return response.statusCode === 101
}

/** Sends pushes through each proxy, with the client's own retries alone. */
class BackEnds {
  sent = 0

  constructor(proxies, token) {
    this.sessions = proxies.map(p => {
      const client = backEnd({ nodes: p.url, token, timeoutMs: 60_000 })
      return { count: 0, session: client.session('room'), visitor: new Visitor(client.logins('shop')) }
    })
  }

  pushUpTo(count) {
    return Promise.all(
      this.sessions.map(async (writer, i) => {
        for (; this.sent < count; await sleep(pauseMs)) {
          this.sent++
          await writer.session.call('kv.push', [i, ++writer.count])
          await writer.visitor.visit()
        }
      }),
    )
  }
}

async function awaitReaders(readers, count) {
  for (const reader of readers) {
    for (; ; await sleep(50)) {
      const seen = (reader.seen = await reader.page.evaluate(() => seen))
      assert.deepEqual(seen.wrong.slice(0, 5), [], `${reader.proxy.name}, ${reader.client}`)
      if (seen.pushes >= count) break
    }
    assert.equal(reader.seen.pushes, count)
  }
}

async function test(cluster, browser, readers) {
  const proxies = [],
    token = await cluster.baton('token', 'create', 'shop')
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : proxyNames)
    for (const settings of ['defaults', 'recipe']) proxies.push(await ReverseProxy.start(name, cluster, settings))
  site.session = await backEnd({ nodes: cluster.urls(), token }).create({ id: 'room', shared: true })
  const { ticket } = site.session
  for (const proxy of proxies) {
    for (const [client, code] of [['/baton.js'], ['EventSource', eventSourceCode]]) {
      const page = await (await browser.createBrowserContext()).newPage() // in a window of its own, so that it is not hidden
      await page.goto(site.origin)
      await page.evaluate(follow, proxy.url, ticket, code)
      readers.push({ page, proxy, client, silences: [] })
    }
  }
  for (const proxy of proxies) {
    const response = await fetch(proxy.url + '/v1/revocations', { method: 'POST' })
    assert.equal(response.status, 401, 'the recipe passes revocations to a node')
    assert.ok(await passesSocket(proxy, token), `${proxy.name} passes the socket`)
  }
  const backEnds = new BackEnds(proxies, token)
  const oneByOne = signal => cluster.nodes.map(n => () => cluster.restart(n.name, signal))
  const rounds = {
    'a rolling restart': oneByOne('SIGTERM'),
    'kill -9 of each node': oneByOne('SIGKILL'),
    'a reload of the proxy': [() => Promise.all(proxies.map(p => p.reload()))],
    'kill -9 of the proxy': [() => Promise.all(proxies.map(p => p.killAndRestart()))],
  }
  const perStep = total / Object.values(rounds).flat().length
  for (const [name, steps] of Object.entries(rounds)) {
    for (const step of steps) {
      for (const r of readers) await r.page.evaluate(() => beginStep())
      await Promise.all([backEnds.pushUpTo(backEnds.sent + perStep), sleep(500).then(step)])
      await awaitReaders(readers, backEnds.sent)
    }
    for (const r of readers) r.silences.push(await r.page.evaluate(() => [seen.silenceMs, (seen.silenceMs = 0)][0]))
    say(`${backEnds.sent} pushes after ${name}`)
  }
  assert.equal(backEnds.sent, total)
}

// The application's own server, with an empty page and the route that makes listen tokens.
const site = createServer(async (request, response) => {
  if (request.url !== '/my/listen-token')
    return response.setHeader('content-type', 'text/html').end('<!doctype html><title>baton</title>')
  const { token } = await site.session.listenToken().catch(() => ({}))
  response.writeHead(token ? 200 : 503).end(JSON.stringify({ url: '/v1/sessions/room/pushes?token=' + token }))
})
await once(site.listen(0, '127.0.0.1'), 'listening')
site.origin = `http://localhost:${site.address().port}`

const browser = await launch('chromium'),
  readers = []
const cluster = await Cluster.start(3, { args: ['--set', 'web-origins=' + site.origin] })
const late = sleep(limitSeconds * 1000).then(() => {
  throw new Error(`no result within ${limitSeconds} s`)
})
let failure
try {
  await Promise.race([test(cluster, browser, readers), late])
} catch (e) {
  failure = e
}
console.log('\nThe last four columns have the longest time without a push, in seconds.\n')
table(
  ['proxy', 'page', 'pushes', 'calls', 'restarts', 'kills', 'reload', 'kill of the proxy'],
  readers.map(r => [
    r.proxy.name,
    r.client,
    r.seen?.pushes,
    r.seen?.calls,
    ...[0, 1, 2, 3].map(i => (r.silences[i] / 1000).toFixed(1)),
  ]),
)
if (failure) console.error('FAIL', failure)
else say('PASS')
await browser.close()
await cluster.stop(failure)
process.exit(failure ? 1 : 0)
