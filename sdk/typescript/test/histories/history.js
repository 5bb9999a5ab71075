// One random history of a page in a room, and the model that says what the page and its neighbour must see.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect, isDeepStrictEqual } from 'node:util'
import { sockets } from './world.js'

/** The error of the listeners that throw on purpose. */
export class ListenerBug extends Error {}

/** Nodes keep a presence for three seconds. If a client was away for nearly so long, as on a busy machine, a blink is no fault. */
const excuseMs = 2000

/** What one user's page wants. It is all that the model knows. */
class Wishes {
  /** The functions that undo each join. */
  joins = []
  presence = undefined
  /** The page has called since it has last left, so it may be a member or not. */
  hasCalled = false
  /** Each has `others`, `wave` and `stop`. */
  listeners = []
  /** Each has `got`, `want`, `stop`, and `end` after its end. */
  loops = []
  /** The followed queries. Each has `last`, `stop`, and `end` after its end. */
  looks = []
  /** What each of them must show: a number, or the code of an AppError. */
  hand = 0

  get isMember() {
    return this.joins.length > 0
  }
}

/** The steps, with their weights. The choice depends only on the seed and the model, so a seed repeats its steps. */
const weights = {
  join: 3,
  hold: 2,
  leave: 2,
  leaveAll: 1,
  refuse: 2,
  show: 4,
  hide: 2,
  visit: 1,
  returnAtOnce: 2,
  listen: 3,
  unlisten: 1,
  follow: 3,
  unfollow: 1,
  look: 2,
  lookAway: 1,
  deal: 3,
  call: 2,
  hear: 2,
  failCredentials: 3,
  cut: 3,
  move: 1,
  deploy: 0.3,
  restart: 0.1,
  ban: 1.5,
  changeUser: 1.5,
}

export class History {
  steps = []
  #random
  #number = 0
  #sockets = new Set()
  #faults = []
  /** What the function for credentials does instead of its next results. */
  #troubles = []
  #asked = 0
  #users = 0
  /** The last presence that the user has ended. The neighbour may see it come and go long afterwards. */
  #lastHidden = 0
  /** How often the neighbour may still see a banned user go. */
  #departures = 0
  #isExcused = false
  /** What the neighbour sees of the others. */
  #seen = []
  /** The neighbour's stream carries one message for each step, through all that happens to the connections and the room. */
  #echo = { got: [], want: [] }

  constructor(world, connect, { seed, length, patienceMs, restarts }) {
    Object.assign(this, { world, connect, length, patienceMs, restarts, id: `room:${seed}-${crypto.randomUUID()}` })
    this.#random = newRandom(seed)
    this.tokenSeconds = this.#pick([2, 3600, 3600])
    this.backEnd = world.backEnd.session(this.id)
    // Some pages get an expired token at their first login. The random steps mostly hand one out at a renewal instead.
    if (seed % 4 === 0) this.#troubles = [user => this.#expiredToken(user)]
  }

  run() {
    return sockets.run(this.#sockets, () => this.#run())
  }

  async #run() {
    const { nodes } = this.world
    this.client = this.connect({ nodes, timeoutMs: this.patienceMs })
    this.neighbours = this.connect({ nodes, timeoutMs: this.patienceMs, credentials: this.world.token('bob', 3600) })
    try {
      await this.#startNeighbour()
      await this.#logIn()
      while (this.steps.length < this.length) {
        const step = this.#chooseStep()
        this.steps.push(step)
        await this.#sendEcho()
        await this[step]()
        if (this.#random() < 0.5) await this.#check()
      }
      await this.#check()
      this.steps.push('close')
      await this.#close()
    } finally {
      await Promise.all([this.client.logOut(), this.neighbours.logOut()])
    }
  }

  #pick(list) {
    return list[Math.floor(this.#random() * list.length)]
  }

  #chooseStep() {
    const entries = Object.entries(weights).filter(([step]) => this.restarts || step !== 'restart')
    let left = this.#random() * entries.reduce((sum, [, weight]) => sum + weight, 0)
    return entries.find(([, weight]) => (left -= weight) < 0)[0]
  }

  #expiredToken(user) {
    return this.world.token(user, -60)
  }

  #takeAny(list) {
    return list.splice(Math.floor(this.#random() * list.length), 1)[0]
  }

  async #startNeighbour() {
    this.neighbour = this.#excuseLongAbsence(this.neighbours.session(this.id, { open: true }))
    this.neighbour.onPresence(others => {
      const hasGone = this.#seen.some(
        ({ tab, value }) => value > this.#lastHidden && !others.some(other => other.tab === tab),
      )
      if (hasGone && --this.#departures < 0 && !this.#isExcused) this.#faults.push('the presence has blinked')
      this.#seen = others
    })
    this.neighbour.setPresence('bob')
    await this.neighbour.join()
    this.#echo.stream = this.neighbour.stream('echo')
    void this.#readEchoes()
    await this.#echo.stream.opened
  }

  async #readEchoes() {
    const echo = this.#echo
    try {
      for await (const { n } of echo.stream) echo.got.push(n)
      echo.end = 'done'
    } catch (error) {
      echo.end = error.code
    }
  }

  #sendEcho() {
    this.#echo.want.push(this.steps.length)
    return this.#echo.stream.send({ n: this.steps.length })
  }

  #excuseLongAbsence(session) {
    let timer
    session.watch(({ is, pauseMs }) => {
      if (pauseMs > excuseMs) this.#isExcused = true
      if (is === 'away')
        timer ??= setTimeout(() => {
          this.#isExcused = true
        }, excuseMs)
      else timer = void clearTimeout(timer)
    })
    return session
  }

  /** Logs a new user in, whose page begins as one with several hooks does. */
  async #logIn() {
    const user = (this.user = `ada${++this.#users}`),
      isCalm = this.#troubles.length === 0 && this.tokenSeconds > 60
    this.client.logIn(async () => {
      this.#asked++
      await sleep(10)
      return this.#troubles.length > 0 ? this.#troubles.shift()(user) : this.world.token(user, this.tokenSeconds)
    })
    this.#asked = 0
    this.wishes = new Wishes()
    this.session = this.#excuseLongAbsence(this.client.session(this.id))
    this.session.onerror = () => {}
    this.listen()
    this.look()
    await this.follow()
    if (isCalm) assert.equal(this.#asked, 1, 'the page has asked for more than one token')
  }

  async join() {
    this.wishes.joins.push(await this.session.join())
  }

  /** Joins as a React hook does. */
  async hold() {
    this.wishes.joins.push(await this.session.join({ wait: false }))
  }

  leave() {
    if (this.wishes.joins.length === 1) this.hide()
    void this.#takeAny(this.wishes.joins)?.()
  }

  async leaveAll() {
    await this.join() // the last leave also ends what a call has held
    this.hide()
    await Promise.all(this.wishes.joins.splice(0).map(leave => leave()))
    this.wishes.hasCalled = false
  }

  /** The room has no seat for the user, by whichever way the page asks. Its listeners go on. */
  async refuse() {
    const { session } = this
    await this.leaveAll()
    await this.#check()
    await this.backEnd.call('refuse', this.user)
    const requests = [
      () => session.join(),
      () => session.call('say', 'refused'),
      () => session.call('say', 'refused', { idempotencyKey: `key-${++this.#number}` }),
      () => session.stream('echo').opened,
    ]
    const refusals = [this.#pick(requests), this.#pick(requests)].map(request =>
      assert.rejects(request, { code: 'application_error', appCode: 'full' }, `${request} was not refused`),
    )
    await Promise.all([...refusals, this.#random() < 0.3 && this.move()])
    await this.#check()
    await this.backEnd.call('refuse', '')
  }

  async show() {
    if (!this.wishes.isMember) await this.hold()
    this.session.setPresence((this.wishes.presence = ++this.#number))
  }

  hide() {
    this.#noteHidden()
    this.session.setPresence(undefined)
  }

  #noteHidden() {
    this.#lastHidden = this.wishes.presence ?? this.#lastHidden
    this.wishes.presence = undefined
  }

  /** A component with a presence mounts and unmounts. */
  async visit() {
    await this.leaveAll()
    await this.show()
    await this.#check()
    await this.leaveAll()
    await this.#check()
  }

  /** An effect runs again. */
  async returnAtOnce() {
    await this.show()
    await this.#check()
    const requests = [this.session.query('here'), ...this.wishes.joins.splice(0).map(leave => leave()), this.join()]
    this.session.setPresence((this.wishes.presence = ++this.#number))
    await Promise.all(requests)
    await this.#check()
  }

  listen() {
    const { session, user } = this,
      listener = { others: [], wave: 0 }
    const note = (name, value) => {
      if (user !== this.user && !isDeepStrictEqual(value, []))
        this.#faults.push(`a listener of ${user} has got ${inspect(value)} after the logout`)
      listener[name] = value
    }
    const stops = [
      this.#random() < 0.3
        ? session.onSignal('wave', () => {
            throw new ListenerBug()
          })
        : () => {},
      session.onSignal('wave', n => note('wave', n)),
      session.onPresence(others => note('others', others)),
    ]
    listener.stop = () => stops.forEach(stop => stop())
    this.wishes.listeners.push(listener)
  }

  unlisten() {
    this.#takeAny(this.wishes.listeners)?.stop()
  }

  /** Begins a loop, and calls at once. */
  async follow() {
    const { session, user } = this,
      stopped = new AbortController(),
      loop = { got: [], want: [], stop: () => stopped.abort() }
    const read = async () => {
      for await (const event of session.pushes({ signal: stopped.signal })) {
        if (user !== this.user) this.#faults.push(`a loop of ${user} has got ${inspect(event)} after the logout`)
        loop.got.push(event.value ?? event.type)
      }
    }
    read().then(
      () => {
        loop.end = 'done'
      },
      error => {
        loop.end = error.code
      },
    )
    this.wishes.loops.push(loop)
    await this.call()
  }

  unfollow() {
    this.#takeAny(this.wishes.loops)?.stop()
  }

  /** Follows the user's hand, whose numbers only rise. */
  look() {
    const { session, user } = this
    const stopped = new AbortController()
    const look = { last: undefined, stop: () => stopped.abort() }
    const onError = error => {
      look.last = error.appCode ?? error.code
    }
    const read = async () => {
      let newest = -1
      for await (const hand of session.follow('hand', undefined, { signal: stopped.signal, onError })) {
        if (user !== this.user) this.#faults.push(`a followed query of ${user} has got ${hand} after the logout`)
        if (hand < newest || hand === look.last) this.#faults.push(`a followed query has got ${hand} after ${newest}`)
        newest = look.last = hand
      }
    }
    read().catch(error => {
      look.end = error.code
    })
    this.wishes.looks.push(look)
  }

  lookAway() {
    this.#takeAny(this.wishes.looks)?.stop()
  }

  /** Changes the user's hand and another, without a push. */
  async deal() {
    const isHidden = this.#random() < 0.2
    await this.backEnd.call('deal', { user: this.user, n: isHidden ? -1 : ++this.#number })
    this.wishes.hand = isHidden ? 'hidden' : this.#number
    await this.backEnd.call('deal', { user: 'bob', n: ++this.#number })
  }

  async call() {
    this.wishes.hasCalled = true
    await this.session.call(
      'say',
      this.#expectPush(),
      this.#random() < 0.2 ? { idempotencyKey: `key-${this.#number}` } : {},
    )
  }

  async hear() {
    await this.backEnd.call('whisper', { user: this.user, n: this.#expectPush() })
  }

  #expectPush() {
    this.#number++
    for (const loop of this.wishes.loops) loop.want.push(this.#number)
    return this.#number
  }

  /** Lets the function fail when it is next called: at the next renewal, ban or login. */
  async failCredentials() {
    const troubles = [
      () => {
        throw new TypeError('Failed to fetch')
      },
      () => null,
      user => this.#expiredToken(user),
    ]
    this.#troubles = [this.#pick(troubles), this.#pick(troubles)].slice(this.#pick([0, 1]))
    if (this.tokenSeconds > 60 || this.wishes.loops.length === 0) return
    await this.#eventually('the failures of the function that are left', () => this.#troubles.length, 0)
  }

  cut() {
    const count = this.#pick([1, Infinity])
    for (const socket of [...this.#sockets].slice(-count)) socket.terminate()
  }

  move() {
    return this.world.move(this.id, this.#pick(['n1', 'n2', 'n3']))
  }

  deploy() {
    return this.world.deploy()
  }

  restart() {
    return this.world.restart(this.#pick(['n1', 'n2', 'n3']))
  }

  /** The user is put out, and invited again. */
  async ban() {
    const { session, wishes } = this
    await this.join()
    if (this.#random() < 0.3) await this.move() // an attachment that has followed a move must be expelled too
    await this.#check()
    if (wishes.presence !== undefined) this.#departures++
    await this.backEnd.call('ban', this.user)
    await this.#eventually('the end of the handle', () => [session.state.is, session.state.error?.code], [
      'ended',
      'permission_denied',
    ])
    for (const loop of wishes.loops.splice(0))
      await this.#eventually('the end of a loop', () => loop.end, 'permission_denied')
    await this.#awaitEndOfLooks(wishes, 'permission_denied')
    for (const listener of wishes.listeners)
      await this.#eventually('what a refused listener sees', () => listener.others, [])
    await this.backEnd.call('ban', '')
    await this.join()
    await this.#check()
  }

  async changeUser() {
    const { session, wishes, user } = this,
      query = session.query('here').catch(error => error.code)
    this.#noteHidden()
    if (this.#random() < 0.5) void this.client.logOut()
    await this.#logIn()
    assert.equal(await query, 'logged_out', 'a query has outlasted the logout')
    await assert.rejects(session.call('say', 0), { code: 'logged_out' })
    await this.backEnd.call('whisper', { user, n: 'for the former user' })
    for (const loop of wishes.loops) await this.#eventually('the end of a loop', () => loop.end, 'logged_out')
    await this.#awaitEndOfLooks(wishes, 'logged_out')
    await this.#check()
    await cleanUp(session, wishes)
  }

  async #close() {
    const { session, wishes } = this
    await this.show()
    await this.join()
    this.look()
    await this.#check()
    this.#isExcused = true
    await this.backEnd.destroy()
    await this.#eventually('the end of the handle', () => session.state.is, 'ended')
    for (const loop of wishes.loops) await this.#eventually('the end of a loop', () => loop.end, 'done')
    await this.#awaitEndOfLooks(wishes, 'session_closed')
    await this.#eventually(
      'the end of the stream',
      () => /^(session_closed|unknown_session)$/.test(this.#echo.end),
      true,
    )
    await cleanUp(session, wishes)
    await assert.rejects(session.join(), { code: 'session_closed' })
    await assert.rejects(this.backEnd.query('here'), error => /^(session_closed|unknown_session)$/.test(error.code))
  }

  async #awaitEndOfLooks(wishes, code) {
    for (const look of wishes.looks.splice(0))
      await this.#eventually('the end of a followed query', () => look.end, code)
  }

  /** Waits until the page, its neighbour and the room agree with the model. */
  async #check() {
    const { wishes, user } = this,
      show = others => others.map(({ identity, value }) => [identity, value])
    const members = async () =>
      (await this.backEnd.query('here')).filter(
        name => name !== 'bob' && (name !== user || wishes.isMember || !wishes.hasCalled),
      )
    await this.#eventually('the members', members, wishes.isMember ? [user] : [])
    await this.#eventually(
      'what the neighbour sees',
      () => show(this.#seen),
      wishes.presence === undefined ? [] : [[user, wishes.presence]],
    )
    for (const loop of wishes.loops)
      await this.#eventually('the pushes of a loop', () => [loop.got, loop.end], [loop.want, undefined])
    for (const look of wishes.looks)
      await this.#eventually('a followed query', () => [look.last, look.end], [wishes.hand, undefined])
    const echo = this.#echo
    await this.#eventually('the answers of the stream', () => [echo.got, echo.end], [echo.want, undefined])
    assert.equal(await this.backEnd.query('echoes'), echo.want.length)
    const wave = ++this.#number
    for (const listener of wishes.listeners) {
      await this.#eventually('what a listener sees', () => show(listener.others), [['bob', 'bob']])
      await this.#eventually(
        'the last signal',
        () => listener.wave === wave || this.neighbour.sendSignal('wave', wave),
        true,
      ) // a signal may be dropped
    }
    assert.ok(this.#faults.length === 0, this.#faults[0])
    this.#departures = 0
  }

  async #eventually(what, read, want) {
    for (const deadline = Date.now() + this.patienceMs; ; await sleep(25)) {
      const got = await read()
      if (isDeepStrictEqual(got, want)) return
      assert.ok(
        Date.now() < deadline,
        `${what}: got ${inspect(got)}, want ${inspect(want)}; the handle is ${inspect(this.session?.state)}`,
      )
    }
  }
}

/** Does all that a page may do when it unmounts. None of it may throw, however the handle has ended. */
async function cleanUp(session, { joins, listeners, loops }) {
  session.sendSignal('wave', 0)
  session.setPresence(undefined)
  for (const { stop } of [...listeners, ...loops]) stop()
  await Promise.all(joins.map(leave => leave()))
}

/** Returns a generator of numbers from 0 to 1 (SplitMix32). */
function newRandom(seed) {
  return () => {
    seed = (seed + 0x9e3779b9) | 0
    let z = Math.imul(seed ^ (seed >>> 16), 0x21f0aaad)
    z = Math.imul(z ^ (z >>> 15), 0x735a2d97)
    return ((z ^ (z >>> 15)) >>> 0) / 2 ** 32
  }
}
