// Unmodified EventSources in Chromium and Firefox read 10,000 pushes through nginx, while all nodes
// are restarted and killed. Each must get every push once and in order. nginx has the configuration
// of docs/http.md.
import assert from 'node:assert/strict'
import { launch } from './clients.mjs'
import { Cluster, freePort } from './cluster.mjs'
import { startNginx } from './nginx.mjs'
import { say, sleep, table } from './watch.mjs'

const total = 10_000, writers = 4, session = '/v1/sessions/events'
// The pause of each writer spreads a step's pushes over the whole restart.
const pauseMs = 8
const limitSeconds = 540

/** A back end that sends its requests through nginx, and retries them. */
class BackEnd {
  sent = 0
  #counts = Array(writers).fill(0)

  constructor(origin, token) { Object.assign(this, { origin, token }) }

  async post(path, body) {
    const headers = { authorization: 'Bearer ' + this.token, 'idempotency-key': crypto.randomUUID() }
    for (;; await sleep(20)) {
      const response = await fetch(this.origin + session + path, { method: 'POST', headers, body: JSON.stringify(body) })
      const text = await response.text()
      if (response.ok) return JSON.parse(text)
      assert.ok([502, 503, 504].includes(response.status), `${path}: ${response.status} ${text}`)
    }
  }

  /** Sends pushes until `count` have been sent in all. A push is the writer's number and its own count. */
  pushUpTo(count) {
    return Promise.all(this.#counts.map(async (_, writer) => {
      for (; this.sent < count; await sleep(pauseMs)) {
        this.sent++
        await this.post('/calls/kv.push', [writer, ++this.#counts[writer]])
      }
    }))
  }
}

/** Runs in a page. It only records the events; the browser reconnects. */
function listen(url, writers) {
  const seen = window.seen = { pushes: 0, connections: 0, wrong: [] }, counts = Array(writers).fill(0)
  const source = new EventSource(url)
  source.onopen = () => seen.connections++
  source.onerror = () => source.readyState === EventSource.CLOSED && seen.wrong.push('the EventSource has closed')
  for (const name of ['gap', 'end']) source.addEventListener(name, e => seen.wrong.push(`${name}: ${e.data}`))
  source.onmessage = e => {
    const [writer, count] = JSON.parse(e.data).value
    if (parseInt(e.lastEventId) !== ++seen.pushes || count !== ++counts[writer]) seen.wrong.push(`push ${seen.pushes} has the id ${e.lastEventId} and ${e.data}`)
  }
}

/** Waits until each reader has `count` pushes, and has connected more often than at the last call. */
async function awaitReaders(readers, count) {
  for (const reader of readers) {
    const before = reader.seen?.connections ?? 0
    for (; ; await sleep(50)) {
      const seen = reader.seen = await reader.page.evaluate(() => seen)
      assert.deepEqual(seen.wrong.slice(0, 5), [], `${reader.name}, ${reader.site}`)
      if (seen.pushes >= count && seen.connections > before) break
    }
    assert.equal(reader.seen.pushes, count)
  }
}

async function killAll(cluster) {
  for (const n of cluster.nodes) n.proc.kill('SIGKILL')
  await Promise.all(cluster.nodes.map(n => n.ended))
  await sleep(2000) // longer than the readers' retry delay, so they find no node
  for (const n of cluster.nodes) cluster.run(n)
  await cluster.healthy()
}

async function test(cluster, browsers, sites, readers) {
  const origin = sites['same origin'], backEnd = new BackEnd(origin, await cluster.baton('token', 'create', 'events'))
  const { url } = await backEnd.post('/listen-tokens?open', {})
  for (const browser of browsers) {
    for (const [site, pageOrigin] of Object.entries(sites)) {
      const page = await browser.newPage()
      await page.goto(pageOrigin)
      await page.evaluate(listen, origin + url, writers)
      readers.push({ page, site, name: await browser.version() })
    }
  }
  await awaitReaders(readers, 0)

  // Each round ends every node, so it ends every reader's stream.
  const oneByOne = signal => cluster.nodes.map(n => () => cluster.restart(n.name, signal))
  const rounds = { 'a rolling restart': oneByOne('SIGTERM'), 'kill -9 of each node': oneByOne('SIGKILL'), 'kill -9 of all nodes': [() => killAll(cluster)] }
  const perStep = Math.ceil(total / Object.values(rounds).flat().length)
  for (const [name, steps] of Object.entries(rounds)) {
    for (const step of steps) await Promise.all([backEnd.pushUpTo(Math.min(total, backEnd.sent + perStep)), sleep(300).then(step)])
    await awaitReaders(readers, backEnd.sent)
    say(`${backEnd.sent} pushes after ${name}`)
  }
  assert.equal(backEnd.sent, total)
}

const ports = [await freePort(), await freePort()]
const sites = { 'same origin': `http://127.0.0.1:${ports[0]}`, 'other origin': `http://localhost:${ports[1]}` }
const browsers = [await launch('chromium'), await launch('firefox')], readers = []
const cluster = await Cluster.start(3, { args: ['--web-origin', sites['other origin']] })
const late = sleep(limitSeconds * 1000).then(() => { throw new Error(`no result within ${limitSeconds} s`) })
let failure
try {
  await Promise.race([startNginx(cluster, ports).then(() => test(cluster, browsers, sites, readers)), late])
} catch (e) {
  failure = e
}
table(['EventSource in', 'page', 'pushes', 'connections'], readers.map(r => [r.name, r.site, r.seen?.pushes, r.seen?.connections]))
if (failure) console.error('FAIL', failure)
else say('PASS')
await Promise.all(browsers.map(b => b.close()))
await cluster.stop(failure)
process.exit(failure ? 1 : 0)
