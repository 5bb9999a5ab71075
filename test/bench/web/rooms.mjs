// Measures the processor time of signals: relayed cursors beside Socket.IO, and a game with ticks beside the same game with
// a recurring alarm and calls. The sides take turns, and the report has the medians. It needs Linux.
import { spawn } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { io } from 'socket.io-client'
import { connect } from '../../../gateway/web/jsclient/baton.mjs'
import { backEnd } from '../../../sdk/typescript/dist/backend.js'
import { Cluster } from '../../web/cluster.mjs'
import { sleep, SocketIO } from './peers.mjs'

const rooms = Number(process.env.ROOMS ?? 100),
  members = 8,
  hz = 20,
  turns = Number(process.env.TURNS ?? 3),
  measureMs = 4000
const range = n => [...Array(n).keys()]
const median = list => list.toSorted((a, b) => a - b)[list.length >> 1]

/** Returns the processor seconds of some processes and their children. */
function seconds(pids) {
  const ofThreads = (pid, file) =>
    readdirSync(`/proc/${pid}/task`).flatMap(
      id => readFileSync(`/proc/${pid}/task/${id}/${file}`, 'utf8').split('\n')[0] || [],
    )
  const own = pid => ofThreads(pid, 'schedstat').reduce((sum, line) => sum + parseInt(line) / 1e9, 0)
  return pids.reduce(
    (sum, pid) => sum + own(pid) + seconds(ofThreads(pid, 'children').join(' ').split(' ').filter(Boolean)),
    0,
  )
}

/** Calls each sender `rate` times a second, spread over the period, and returns the rates of what happens meanwhile. */
async function measure({ pids, senders = [], rate = hz, counts = {}, entries }) {
  let sent = 0,
    turn = 0
  const began = performance.now(),
    timer =
      senders.length > 0 &&
      setInterval(() => {
        const due = ((performance.now() - began) / 1000) * rate * senders.length
        for (turn = Math.max(turn, Math.floor(due) - senders.length); turn < due; sent++)
          senders[turn++ % senders.length](turn)
      }, 2)
  await sleep(1000)
  const read = async () => ({
    entries: (await entries?.()) ?? 0,
    cpu: seconds(pids),
    sent,
    received: counts.received ?? 0,
    ms: performance.now(),
  })
  const before = await read()
  await sleep(measureMs)
  const after = await read()
  clearInterval(timer)
  await sleep(500)
  return Object.fromEntries(
    Object.keys(before).map(key => [key, ((after[key] - before[key]) * 1000) / (after.ms - before.ms)]),
  )
}

async function startBaton(size) {
  const cluster = await Cluster.start(size, { args: ['--set', 'auth=anyone', '--set', 'user-rate=none'] })
  const token = async role =>
    (await cluster.baton('token', 'create', role, ...(role === 'app' ? ['--role', role] : []))).split('\n')[0]
  const app = spawn(process.execPath, [new URL('rooms-app.mjs', import.meta.url).pathname], {
    env: { BATON_NODES: cluster.urls().join(), BATON_APP_TOKEN: await token('app') },
    stdio: 'inherit',
  })
  process.once('exit', () => app.kill('SIGKILL'))
  const backend = backEnd({ nodes: cluster.urls(), token: await token('bench') })
  let opened = 0
  return {
    pids: [app.pid, ...cluster.nodes.map(n => n.proc.pid)],
    entries: async () =>
      Number(
        /^baton_raft_applied_index (\S+)/m.exec(
          await (await fetch(`http://127.0.0.1:${cluster.nodes[0].http}/metrics`)).text(),
        )[1],
      ),
    /** Opens a session, and returns handles that each have their own connection, to any node. */
    async join(type, count) {
      const session = await backend.create({ id: `${type}:${opened++}`, shared: true })
      const { ticket } = session
      const pages = range(count).map(() => connect({ nodes: cluster.urls() }).resume(ticket))
      for (const page of pages) await page.join()
      return { session, pages }
    },
    async stop() {
      app.kill('SIGKILL')
      await cluster.stop()
    },
  }
}

async function batonCursors(baton) {
  const counts = { received: 0 },
    senders = []
  for (const _ of range(rooms)) {
    for (const page of (await baton.join('board', members)).pages) {
      page.onSignal('cursor', () => counts.received++)
      senders.push(n => page.sendSignal('cursor', { x: n % 1000, y: 7 }))
    }
  }
  return { ...baton, counts, senders }
}

async function socketIOCursors() {
  const server = new SocketIO(),
    counts = { received: 0 },
    senders = []
  server.command = port => [...SocketIO.prototype.command(port), 'rooms']
  await server.start()
  for (const i of range(rooms * members)) {
    const s = io(`http://127.0.0.1:${server.port}`, {
      transports: ['websocket'],
      forceNew: true,
      reconnection: false,
      query: { room: Math.floor(i / members) },
    })
    await new Promise(done => s.once('connect', done))
    s.on('cursor', () => counts.received++)
    senders.push(n => s.emit('cursor', { x: n % 1000, y: 7 }))
  }
  return { pids: [server.proc.pid], counts, senders, stop: () => server.stop() }
}

async function compareCursors() {
  const sides = { 'Socket.IO, 1 process': await socketIOCursors() }
  for (const size of [1, 3])
    sides[`Baton, ${size} node${size > 1 ? 's' : ''}`] = await batonCursors(await startBaton(size))
  const results = Object.fromEntries(Object.keys(sides).map(name => [name, []]))
  for (const _ of range(turns)) for (const name in sides) results[name].push(await measure(sides[name]))
  console.log(`${rooms} rooms of ${members} members, each sending up to ${hz} cursors a second`)
  console.table(
    Object.fromEntries(
      Object.entries(results).map(([name, runs]) => [
        name,
        {
          'sent/s': Math.round(median(runs.map(r => r.sent))),
          'received/s': Math.round(median(runs.map(r => r.received))),
          processors: +median(runs.map(r => r.cpu)).toFixed(2),
          'received per processor second': Math.round(median(runs.map(r => r.received / r.cpu))),
          'log entries/s': +median(runs.map(r => r.entries)).toFixed(1),
        },
      ]),
    ),
  )
  for (const side of Object.values(sides)) await side.stop()
}

/** Runs games of two players, who each steer five times a second. */
async function playGames(baton, type, games) {
  const counts = { received: 0 },
    senders = [],
    sessions = []
  for (const _ of range(games)) {
    const { session, pages } = await baton.join(type, 2)
    sessions.push(session)
    if (type === 'alarms') await session.call('start')
    for (const [player, page] of pages.entries()) {
      if (type === 'ticks') page.onSignal('frame', () => counts.received++)
      else
        void (async () => {
          for await (const _ of page.pushes()) counts.received++
        })()
      senders.push(n =>
        type === 'ticks'
          ? page.sendSignal('steer', [(n % 3) - 1, 1])
          : page.call('steer', { player, keys: [(n % 3) - 1, 1] }),
      )
    }
  }
  const result = await measure({ ...baton, counts, senders, rate: 5 })
  for (const session of sessions) await session.destroy()
  return result
}

async function compareGames(baton, games) {
  const results = { idle: [], alarms: [], ticks: [] }
  for (const _ of range(turns))
    for (const type in results)
      results[type].push(type === 'idle' ? await measure(baton) : await playGames(baton, type, games))
  const of = (type, key) => median(results[type].map(r => r[key])),
    ofGame = (type, key) => (of(type, key) - of('idle', key)) / games
  console.log(
    `a game of two players at ${hz} Hz beside ${games - 1} others, on three nodes and an app, beyond their idle load`,
  )
  console.table(
    Object.fromEntries(
      ['alarms', 'ticks'].map(type => [
        type,
        {
          'frames/s of a player': +(ofGame(type, 'received') / 2).toFixed(1),
          'processor ms/s': +(1000 * ofGame(type, 'cpu')).toFixed(2),
          'log entries/s': +ofGame(type, 'entries').toFixed(1),
        },
      ]),
    ),
  )
  console.log(
    `ticks take ${(ofGame('ticks', 'cpu') / ofGame('alarms', 'cpu')).toFixed(3)} of the processor time of alarms`,
  )
}

if (process.argv[2] !== 'cursors') {
  const baton = await startBaton(3)
  for (const games of [10, 1]) await compareGames(baton, games)
  await baton.stop()
}
if (process.argv[2] !== 'games') await compareCursors()
process.exit()
