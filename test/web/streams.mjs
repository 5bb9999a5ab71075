// A page's stream in Chromium, through a deploy of the app, a drain and kills; a reload; and a slow network.
//
//   make test-web-streams
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { backEnd } from '../../sdk/typescript/dist/backend.js'
import { defineSession, serve } from '../../sdk/typescript/dist/index.js'
import { launch } from './clients.mjs'
import { Cluster } from './cluster.mjs'
import { Network } from './network.mjs'
import { say, sleep } from './watch.mjs'

const roundTripMs = 100

/** Returns a version of the app. It answers each number with its own count of messages, and with its version. */
const counter = version =>
  defineSession({
    ttlSeconds: 3600,
    state: { billed: 0, ends: [] },
    streams: {
      count: {
        message(tx, s, text) {
          assert.equal(Number(text), s.sent + 1)
          tx.state.billed++
          s.send({ n: s.sent + 1, version })
        },
        end: (_, s) => s.close(),
        close(tx, s, { reason, status }) {
          tx.state.ends.push({ reason, status })
        },
      },
    },
    queries: { state: view => view.state },
  })

const cluster = await Cluster.start()
const nodes = cluster.urls()
const createToken = role => cluster.baton('token', 'create', role, '--role', role, '-q')
const appToken = await createToken('app')
const operator = backEnd({ nodes, token: await createToken('backend') })
const open = async id => (await operator.create({ id })).ticket
const startApp = version =>
  serve({ counter: counter(version) }, { nodes, token: appToken, handleSignals: false, log: { info() {}, error() {} } })
let app = await startApp(1)

const files = { '/baton.js': '../../gateway/web/jsclient/baton.mjs', '/streams-page.js': 'streams-page.js' }
const site = createServer(({ url }, response) => {
  response.setHeader('content-type', files[url] ? 'text/javascript' : 'text/html')
  response.end(files[url] ? readFileSync(new URL(files[url], import.meta.url)) : '<!doctype html><title>baton</title>')
}).listen(0, '127.0.0.1')
await once(site, 'listening')
const origin = `http://127.0.0.1:${site.address().port}`

async function until(what, isDone) {
  for (const deadline = Date.now() + 90_000; !(await isDone()); await sleep(50))
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
}

/** Calls a function of streams-page.js in the page. */
const run = (page, name, ...args) =>
  page.evaluate(async (name, args) => (await import('/streams-page.js'))[name](...args), name, args)

/** Waits for 100 more answers, and returns the page's report. */
async function goOn(page) {
  const before = await run(page, 'report')
  let report
  await until('the stream goes on', async () => {
    report = await run(page, 'report')
    assert.deepEqual(report.faults, [])
    return report.received > before.sent + 100
  })
  return report
}

async function endsOf(id, count) {
  let state
  await until('the hook close', async () => (state = await operator.session(id).query('state')).ends.length >= count)
  return state.ends
}

async function testFaults(page) {
  await run(page, 'count', nodes, await open('counter:faults'))
  assert.equal((await goOn(page)).version, 1)

  const formerApp = app
  app = await startApp(2)
  await formerApp.close()
  const { owner, version } = await goOn(page)
  assert.equal(version, 2)
  say('the stream has gone on through a deploy of the app')

  await cluster.baton('drain', owner)
  assert.notEqual((await goOn(page)).owner, owner)
  await cluster.baton('undrain', owner)
  say('and through a drain of the owner')

  await cluster.restart((await goOn(page)).owner, 'SIGKILL')
  const { port } = await goOn(page)
  await cluster.restart(cluster.nodes.find(node => node.port === port).name, 'SIGKILL')
  await goOn(page)
  say("and through kill -9 of the owner, and of the node with the page's WebSocket")

  const { sent, received, faults, close } = await run(page, 'finish')
  assert.deepEqual([received, faults, close], [sent, [], { code: 4000, reason: 'enough', wasClean: true }])
  assert.deepEqual(await endsOf('counter:faults', 1), [{ reason: 'cancelled', status: 4000 }])
  assert.equal((await operator.session('counter:faults').query('state')).billed, sent)
  say(`each of ${sent} messages was billed and answered once, in order, and the stream never left OPEN`)
}

// A stream whose page says nothing would close as lost.
async function testLeaving(page) {
  const goneAway = { reason: 'cancelled', status: 1001 }
  const ticket = await open('counter:leaving')
  await run(page, 'count', nodes, ticket)
  await goOn(page)
  await page.reload()
  assert.deepEqual(await endsOf('counter:leaving', 1), [goneAway])
  say('a reload has closed the stream')

  await run(page, 'count', nodes, ticket)
  await goOn(page)
  await page.goto(`${origin}/elsewhere`)
  assert.deepEqual(await endsOf('counter:leaving', 2), [goneAway, goneAway])
  await page.goBack()
  if ((await run(page, 'report')).sent === 0) return say('SKIPPED: this Chromium has not kept the page in its cache')
  await until('the event close', async () => (await run(page, 'report')).close)
  assert.equal((await run(page, 'report')).close.code, 1001)
  say('a page from the back/forward cache has learned that its stream has closed')
}

// 200 messages a second are 20 for each round trip.
async function testSlowNetwork(page) {
  const port = await new Network({ delayMs: roundTripMs / 2 }).forward(cluster.nodes[0].user)
  const count = 3000
  const tickets = [await open('counter:race'), await open('counter:clock')]
  const { roundTrips, ms } = await run(page, 'race', `http://127.0.0.1:${port}`, tickets, count)
  const rate = Math.round((count / ms) * 1000)
  say(`${count} messages in each direction took ${roundTrips} round trips of ${roundTripMs} ms: ${rate} a second`)
  assert.ok(count / roundTrips >= 20)
}

let browser, failure
try {
  browser = await launch('chromium')
  for (const test of [testFaults, testLeaving, testSlowNetwork]) {
    const page = await browser.newPage()
    await page.goto(origin)
    await test(page)
    await page.close()
  }
  say('PASS')
} catch (error) {
  failure = error
  console.error('FAIL', error)
}
await browser?.close()
await cluster.stop(failure)
process.exit(failure ? 1 : 0)
