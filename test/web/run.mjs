// Real browsers against real nodes. Each page calls without pause, and waits for each reply,
// while its session is moved, and its nodes are drained, restarted and killed. Every reply
// and every push must come once and in order. Then follow the situations of situations.mjs.
//
//   make test-web            all of it, in three minutes
//   MOVES=200 make test-web  more moves
//   make check-web           a part of it, in half a minute, with the browsers that there are
import http from 'node:http'
import { readFileSync } from 'node:fs'
import { Cluster } from './cluster.mjs'
import { launch, Local, Page } from './clients.mjs'
import { situations } from './situations.mjs'
import { calling, gap, ms, say, served, silent, table } from './watch.mjs'

const short = process.argv[2] === 'short'
const pauses = [] // of all moves
const moves = Number(process.env.MOVES ?? (short ? 5 : 50)),
  kills = Number(process.env.KILLS ?? (short ? 1 : 3))

/** Moves a client's session from node to node, and returns how long it had no reply, each time. */
async function move(cluster, c) {
  const gaps = []
  for (let refused = 0; gaps.length < moves;) {
    const { id, node } = await served(c)
    let moved = true
    const ms = await gap([c], () =>
      cluster.baton('migrate', id, '--to', 'n' + ((Number(node[1]) % 3) + 1)).catch(e => {
        // A busy machine may miss the deadline of a move. The session stays where it was.
        moved = false
        if (++refused > moves) throw e
      }),
    )
    if (moved) gaps.push(ms)
  }
  pauses.push(...gaps)
  return gaps.sort((a, b) => a - b)
}

/** Takes a client through everything that operators and crashes do to its nodes, and returns a line of the table. */
async function journey(cluster, c, origin) {
  await c.start(cluster, origin)
  await calling([c])
  const moved = await move(cluster, c)
  const drained = await gap([c], async () => {
    const { node } = await served(c)
    await cluster.baton('drain', node)
    await cluster.baton('undrain', node)
  })
  const restarted = short
    ? []
    : [
        await gap([c], async () => {
          for (const n of cluster.nodes) await cluster.restart(n.name, 'SIGTERM')
        }),
      ]
  const killed = [],
    cutOff = [],
    nodeAt = port => cluster.nodes.find(n => n.port === port).name
  while (killed.length < kills) {
    killed.push(await gap([c], async () => cluster.restart((await served(c)).node, 'SIGKILL')))
    cutOff.push(await gap([c], async () => cluster.restart(nodeAt((await served(c)).port), 'SIGKILL')))
  }
  const { last, wrong } = await c.stop()
  if (wrong.length) throw new Error(`${c.name}:\n${wrong.join('\n')}`)
  return [
    c.name,
    ms(moved[moved.length >> 1]),
    ms(moved.at(-1)),
    ms(drained),
    restarted.map(ms).join(),
    killed.map(ms).join(' '),
    cutOff.map(ms).join(' '),
    last,
    wrong.length,
  ]
}

async function test(browsers, cluster, origin) {
  const all = Object.values(browsers)
  const sleeper = browsers.chromium && new Page(browsers.chromium)
  await sleeper?.start(cluster, origin)
  await sleeper?.freeze('frozen')
  const frozen = performance.now(),
    lines = []
  for (const c of [new Local(), ...all.map(b => new Page(b))]) {
    lines.push(await journey(cluster, c, origin))
    say(c.name)
  }
  console.log(`
One client at a time calls, and calls again as soon as it has the reply. Meanwhile its session
is moved ${moves} times, its owner is drained${short ? '' : ', restarted'} and killed (SIGKILL), and so is the node with its WebSocket.
The table has the longest time without a reply, in ms.
`)
  table(
    [
      'client',
      'a move: median',
      'longest',
      'drain',
      'restarts',
      'kills of the owner',
      "of the page's node",
      'calls',
      'lost, doubled or failed',
    ],
    lines,
  )
  pauses.sort((a, b) => a - b)
  say(`the p99 of all ${pauses.length} moves is ${ms(pauses[Math.ceil(pauses.length * 0.99) - 1])} ms`)
  if (sleeper) {
    await sleeper.freeze('active')
    await calling([sleeper])
    say(`a page continues that the browser froze for ${((performance.now() - frozen) / 1000).toFixed(0)} s`)
    await sleeper.stop()
  }
  say(await cluster.baton('verify', '--once'))
  if (all.length) await situations(browsers, cluster, origin, short)
}

const browsers = {}
for (const name of ['chromium', 'firefox']) {
  try {
    browsers[name] = await launch(name)
    browsers[name].name = (await browsers[name].version())
      .replace(/^Chrome\//, 'Chromium ')
      .replace(/^firefox\//, 'Firefox ')
      .replace(/\..*/, '')
  } catch (e) {
    if (!short) throw e
    say(
      `SKIPPED: the tests in ${name}, which does not run here: ${e.message.split('\n')[0]}; make test-web installs what it needs`,
    )
  }
}
const files = {
  '/': ['text/html', '<!doctype html><title>baton</title>'],
  '/load.js': ['text/javascript', readFileSync(new URL('load.js', import.meta.url))],
}
const server = http.createServer((q, w) => {
  const [type, body] = files[q.url] ?? ['text/plain', '']
  w.setHeader('content-type', type)
  w.end(body)
})
await new Promise(done => server.listen(0, '127.0.0.1', done))
const cluster = await Cluster.start(3, { args: [] })
say('three nodes run')
const limit = short ? 180 : 540
const late = new Promise((_, no) =>
  setTimeout(() => no(new Error(`no result within ${limit} s; without replies: ${silent.join('; ')}`)), limit * 1000),
)
let failure
try {
  await Promise.race([test(browsers, cluster, `http://127.0.0.1:${server.address().port}/`), late])
  say('PASS')
} catch (e) {
  failure = e
  console.error('FAIL', e)
}
await Promise.all(Object.values(browsers).map(b => b.close()))
await cluster.stop(failure)
process.exit(failure ? 1 : 0)
