// Random histories of games with memory on three nodes: no call is ever lost, and no tick unless an app is killed or a handler
// fails after it has changed the memory. BATON_SEED chooses the history, and BATON_DECKS its length. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { execFile, fork } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { GameModel } from './memory-model.js'
import { bin, startDev } from './start-dev.js'

const isLong = Boolean(process.env.BATON_SLOW)
const seed = Number(process.env.BATON_SEED ?? (isLong ? Date.now() % 1e9 : 1))
const decks = Number(process.env.BATON_DECKS ?? (isLong ? 40 : 2))
const timeoutMs = 60_000

/** Returns a function that draws integers below a bound (mulberry32). */
function newRandom(state) {
  return bound => {
    state = (state + 0x6d2b79f5) | 0
    let bits = Math.imul(state ^ (state >>> 15), state | 1)
    bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61)
    return ((bits ^ (bits >>> 14)) >>> 0) % bound
  }
}

async function until(what, condition) {
  for (const deadline = Date.now() + timeoutMs; !(await condition()); await sleep(20))
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
}

/** Three nodes, an app of each of two versions, and the games. */
class Cluster {
  games = []
  apps = []
  log = []
  moves = 0
  #children = []
  #nodes

  async start() {
    this.#nodes = await startDev(['--port', '0'])
    this.dev = this.#nodes.cluster
    this.token = await this.baton('token', 'create', 'games', '--role', 'app')
    this.apps = await Promise.all([0, 1].map(version => this.startApp(version)))
  }

  async stop() {
    await Promise.allSettled(this.games.map(game => game.leaveAll()))
    for (const child of this.#children.reverse()) {
      child.kill('SIGKILL')
      await child.exited
    }
    await this.#nodes?.stop()
  }

  async baton(...args) {
    return (
      await promisify(execFile)(bin, [...args, '--addr', this.dev.nodes[0].mgmt_addr, '--pki', this.dev.pki])
    ).stdout.trim()
  }

  async startApp(version) {
    const env = { ...process.env, VERSION: version, BATON_NODES: this.dev.urls.join(), BATON_APP_TOKEN: this.token }
    const app = this.#track(fork(fileURLToPath(new URL('memory-game.js', import.meta.url)), { env, execArgv: [] }))
    let connections = 0
    app.on('message', message => {
      if (message.event !== 'log') this.games.find(game => game.id === message.session)?.model.observe(message, app)
      else if (message.text.includes('connected to')) connections++
      else this.log.push(message.text)
    })
    await until('the app connects', () => connections >= 3)
    return app
  }

  async replaceApp(version, signal) {
    const old = this.apps[version]
    this.apps[version] = await this.startApp(version)
    old.kill(signal)
    await old.exited
  }

  #track(child) {
    child.exited = once(child, 'close')
    this.#children.push(child)
    return child
  }
}

/** A session with its pages and its model. */
class Game {
  model = new GameModel()
  pages = new Set()
  #users = 0

  constructor(id, nodes) {
    this.id = id
    this.nodes = nodes
    this.backEnd = connectBackEnd({ nodes, token: 'dev', timeoutMs }).session(id)
  }

  async newPage() {
    const page = connect({ nodes: this.nodes, credentials: `user${++this.#users}`, timeoutMs }).session(this.id)
    return Object.assign(page, { leave: await page.join() })
  }

  async join() {
    this.pages.add(await this.newPage())
  }

  async leaveAll() {
    const pages = [...this.pages]
    this.pages.clear()
    await Promise.all(pages.map(page => page.leave()))
  }

  /** Runs `work` with the back end, or with a page that joins for it. */
  async as(isPage, work) {
    const caller = isPage ? await this.newPage() : this.backEnd
    try {
      await work(caller)
    } finally {
      if (isPage) await caller.leave()
    }
  }

  async mark(caller, method, ms, options) {
    const id = this.model.newMark()
    await caller.call(method, { id, ms }, options)
    this.model.acknowledge(id)
  }

  async awaitTick() {
    const { time } = this.model
    if (this.pages.size > 0) await until(`${this.id} ticks`, () => this.model.time !== time)
  }
}

const ignore = () => {}

/** What may happen to a game at the same time. Each step draws from `random` before it waits, so that a seed fixes all choices. */
const steps = {
  calls(game, random) {
    const count = 1 + random(20)
    return game.as(random(2), caller => Promise.all(Array.from({ length: count }, () => game.mark(caller, 'mark', 0))))
  },
  slowCall(game, random) {
    const ms = isLong && random(4) === 0 ? 6000 : 300
    return game.as(random(2), caller => game.mark(caller, 'mark', ms))
  },
  impatientCalls(game, random) {
    const limits = Array.from({ length: 6 }, () => 1 + random(30))
    return game.as(random(2), async caller => {
      for (const timeoutMs of limits) await game.mark(caller, 'mark', 30, { timeoutMs }).catch(ignore)
    })
  },
  leaveDuringCall(game, random) {
    const afterMs = 10 + random(40)
    return game.as(true, page => Promise.race([game.mark(page, 'mark', 100).catch(ignore), sleep(afterMs)]))
  },
  methodsOfOneVersion(game, random) {
    const first = random(2)
    return game.as(random(2), async caller => {
      for (const version of [first, 1 - first]) await game.mark(caller, `mark${version}`, 0)
    })
  },
  async allLeaveAndReturn(game) {
    await game.leaveAll()
    await game.mark(game.backEnd, 'mark', 0)
    await game.join()
  },
  join: game => game.pages.size < 3 && game.join(),
  // A move may be refused, as to the owner or to a drained node.
  move: (game, random, cluster) =>
    cluster.baton('migrate', game.id, '--to', `n${1 + random(3)}`).then(() => cluster.moves++, ignore),
  async drain(game, _, cluster) {
    const [, owner] = /"owner": *"(\w+)"/.exec(await cluster.baton('session', 'show', game.id, '--json'))
    await cluster.baton('drain', owner).then(() => cluster.moves++, ignore)
    await cluster.baton('undrain', owner)
  },
  deploy: (_, random, cluster) =>
    Promise.all([[0], [1], [0, 1]][random(3)].map(version => cluster.replaceApp(version, 'SIGTERM'))),
}

/** The exceptions. Each returns the games that may lose ticks, and a function that causes the loss. */
const faults = {
  failingHandler: (game, _, cluster) => [
    [game],
    async () => {
      const before = cluster.log.length
      await assert.rejects(game.backEnd.call('spoil'), { appCode: 'spoiled' })
      await until('the loss is logged', () =>
        cluster.log.slice(before).some(line => line.includes(game.id) && line.includes('handler_failed')),
      )
      cluster.log.splice(before)
    },
  ],
  killedApp: (_, random, cluster) => [cluster.games, () => cluster.replaceApp(random(2), 'SIGKILL')],
}

/** Deals all steps in a random order, two to four to a round. */
function dealRounds(random) {
  const deck = Object.keys(steps),
    rounds = []
  while (deck.length > 0)
    rounds.push(
      Array.from({ length: Math.min(2 + random(3), deck.length) }, () => deck.splice(random(deck.length), 1)[0]),
    )
  return rounds
}

async function check(cluster) {
  for (const game of cluster.games) {
    await game.awaitTick()
    game.model.checkMarks(await game.backEnd.call('look'))
    game.model.checkTicks()
  }
  assert.deepEqual(cluster.log, [], 'an app has logged an error')
}

async function injectFault(name, game, random, cluster) {
  const [games, cause] = faults[name](game, random, cluster),
    ends = games.map(({ model }) => model.excuseLoss())
  await cause()
  for (const [i, game] of games.entries()) {
    await game.backEnd.call('look')
    await game.awaitTick()
    ends[i]()
  }
}

/** Users call over HTTP at each node. Those at the owner share a queue with the save, and must not keep the move from it. */
async function moveBesideHTTPCalls(game, cluster) {
  const [, owner] = /"owner": *"(\w+)"/.exec(await cluster.baton('session', 'show', game.id, '--json'))
  let isMoving = true
  const callers = [...game.nodes, ...game.nodes, ...game.nodes].map(async (node, i) => {
    const session = connect({ nodes: [node], credentials: `caller${i}`, timeoutMs }).session(game.id)
    for (let n = 0; isMoving; n++) await game.mark(session, 'mark', 20, { idempotencyKey: `${n}` })
  })
  try {
    await cluster.baton('migrate', game.id, '--to', owner === 'n1' ? 'n2' : 'n1')
  } finally {
    isMoving = false
  }
  await Promise.all(callers)
}

/** The last member leaves, and the session closes. */
async function finish(game) {
  await game.leaveAll()
  await until('all have left', async () => (await game.backEnd.query('saved')).members === 0)
  const saved = await game.backEnd.query('saved')
  game.model.checkMarks(saved.marks)
  await game.backEnd.call('end')
  await until('each world is freed', () => game.model.isFreed)
  assert.deepEqual(
    [saved.time, saved.timeAtLeave],
    [game.model.time, game.model.time],
    'the last onLeave has seen all ticks',
  )
  game.model.checkTicks()
}

test(`games keep their memory through the history of seed ${seed}`, { timeout: 120_000 + decks * 60_000 }, async t => {
  const cluster = new Cluster(),
    random = newRandom(seed)
  t.after(() => cluster.stop())
  await cluster.start()
  cluster.games = ['game:1', 'game:2'].map(id => new Game(id, cluster.dev.urls))
  for (const game of cluster.games) {
    await connectBackEnd({ nodes: game.nodes, token: 'dev' }).create({ id: game.id, shared: true })
    await game.join()
  }
  for (let deck = 0; deck < decks; deck++) {
    const game = cluster.games[deck % 2]
    for (const round of dealRounds(random)) {
      t.diagnostic(`${game.id}: ${round.join(', ')}`)
      await Promise.all(round.map(name => steps[name](game, random, cluster)))
      await check(cluster)
    }
    const fault = Object.keys(faults)[deck % 2]
    t.diagnostic(`${game.id}: ${fault}`)
    await injectFault(fault, game, random, cluster)
    await check(cluster)
  }
  await moveBesideHTTPCalls(cluster.games[0], cluster)
  await check(cluster)
  for (const game of cluster.games) await finish(game)
  assert.ok(cluster.moves > 0, 'no session has moved')
})
