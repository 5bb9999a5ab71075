// Bob calls a quick handler, in turns alone and beside a user who repeats a slow query in each of 100 sessions.
//
//   make build sdk && node test/bench/abuse/turns.mjs [--slow-ms 30] [--seconds 10]
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { connect } from '../../../sdk/typescript/dist/client.js'
import { defineSession, serve } from '../../../sdk/typescript/dist/index.js'
import { Cluster } from '../../web/cluster.mjs'
import { createIssuer } from './issuer.mjs'

const { values: options } = parseArgs({
  options: {
    'slow-ms': { type: 'string', default: '30' },
    seconds: { type: 'string', default: '10' },
    'app-for': { type: 'string' },
  },
})
const sessionCount = 100
const turnCount = 3

if (options['app-for']) await beApp(options['app-for'])
else await measure(Number(options['slow-ms']), Number(options.seconds))

async function beApp(url) {
  async function slow(_, ms) {
    await null // the time must count also after an await
    for (const end = performance.now() + ms; performance.now() < end;) continue
  }
  const room = defineSession({
    ttlSeconds: 3600,
    state: { n: 0 },
    authorizeOpen: () => true,
    authorize: () => 'call',
    calls: { add: tx => ++tx.state.n },
    queries: { slow },
  })
  await serve({ room }, { nodes: [url], log: { info() {}, error() {} } })
  process.send('ready')
  process.on('disconnect', () => process.exit())
}

/** Returns the sorted milliseconds of the calls in a time. */
async function timeCalls(session, seconds) {
  const times = []
  for (const end = performance.now() + 1000 * seconds; performance.now() < end; await sleep(50)) {
    const began = performance.now()
    await session.call('add')
    times.push(performance.now() - began)
  }
  return times.sort((a, b) => a - b)
}

async function measure(slowMs, seconds) {
  const issuer = createIssuer()
  const cluster = await Cluster.start(3, { args: issuer.flags })
  const env = { ...process.env, BATON_APP_TOKEN: await cluster.baton('token', 'create', 'app', '--role', 'app', '-q') }
  await once(fork(new URL(import.meta.url), ['--app-for', cluster.urls()[0]], { env }), 'message')
  const pageOf = user => connect({ nodes: cluster.urls(), credentials: issuer.tokenOf(user), timeoutMs: 120_000 })
  const bob = pageOf('bob').session('room:bob', { open: true })
  const describe = times => `median ${times[times.length >> 1].toFixed(1)} ms, longest ${times.at(-1).toFixed(0)} ms`
  for (let turn = 1; turn <= turnCount; turn++) {
    const eve = pageOf(`eve${turn}`) // a new user has a full allowance
    const sessions = Array.from({ length: sessionCount }, (_, i) => eve.session(`room:eve${turn}-${i}`, { open: true }))
    for (const session of sessions) await session.call('add') // all at once might be refused
    const quiet = await timeCalls(bob, seconds / 2)
    let isOver = false
    let runs = 0
    let refusals = 0
    const abuse = sessions.map(async session => {
      while (!isOver) {
        try {
          await session.query('slow', slowMs)
          runs++
        } catch (error) {
          refusals++
          await sleep(error.retryAfterMs)
        }
      }
    })
    const busy = await timeCalls(bob, seconds)
    isOver = true
    const load = `${runs} queries of ${slowMs} ms and ${refusals} refused ones`
    console.log(`turn ${turn}: quiet: ${describe(quiet)}; beside ${load}: ${describe(busy)}`)
    await Promise.all(abuse)
  }
  await cluster.stop()
  process.exit(0)
}
