// Providers and an app on the test kit. At random commits the app crashes, a commit or its reply is lost, or a provider is replaced.
import { BatonError } from 'baton-sdk/client'
import { TestCluster } from '../../dist/testing/cluster.js'
import { Driver } from '../../dist/testing/driver.js'
import { Pages } from '../yjs-pages.js'
import { defineApp } from './app.js'
import { newPage, Random } from './script.js'

export class Crashing {
  pages = new Map()
  /** Counts the faults by their kind. */
  faults = { crash: 0, lostCommit: 0, lostReply: 0, reload: 0 }
  #driver
  #cluster
  /** The time to which the cluster was last advanced, and the promise of that. */
  #advanced = { ms: 0 }
  /** The tabs of each user, oldest first. */
  #tabs = new Map()
  #hasLostCommit = false
  #isRunningAlarm = false
  #cleanUps = []
  #handlerErrors = 0

  constructor({ seed, keepsDeleted }, clock) {
    Object.assign(this, { seed, keepsDeleted, clock, random: new Random(seed ^ 0x5eed) })
    this.#driver = new Driver({ doc: defineApp({ keepsDeleted }) }, false)
    this.#driver.filter = message => this.#loseCommitAtRandom(message)
    this.#cluster = new TestCluster(this.#driver)
    this.session = this.#cluster.open('doc:1')
    this.network = new Pages({ after: cleanUp => this.#cleanUps.push(cleanUp) }, undefined, this.session)
    this.network.permit('eve', 'listen')
    this.network.beforeRequest = async method => {
      await this.#followClock()
      if (this.random.chance(0.3)) await this.#runAlarm()
      if (method !== 'yjs.read') await this.#crashAtRandom()
    }
    this.network.afterRequest = async (_, { identity }, input) => {
      if (input?.isProbe) return // a fault makes the page read again, which would hide a poll that notices nothing
      if (this.pages.has(identity) && this.#strikes('reload', 0.02)) await this.#replaceProvider(identity)
      if (this.#strikes('lostReply', 0.04)) throw new BatonError('deadline_exceeded', 'no response')
    }
  }

  async open(user, clientID, keepsDoc) {
    const former = this.pages.get(user),
      { provider, isOnline = true } = former ?? {}
    this.pages.set(user, {
      ...newPage(clientID, this.keepsDeleted, keepsDoc && former.doc),
      provider,
      isOnline,
      errors: [],
    })
    await this.#replaceProvider(user)
  }

  polls(user) {
    return user === 'far' || (user === 'eve' && this.seed % 4 === 2)
  }

  setOnline(user, isOnline) {
    const page = this.pages.get(user)
    page.isOnline = isOnline
    if (isOnline) page.provider.connect()
    else page.provider.disconnect()
  }

  /** Makes a call as a client does: again, until it is committed or refused. */
  async call(name, input) {
    await this.#followClock()
    await this.#crashAtRandom()
    try {
      return await this.session.call(name, input)
    } catch (error) {
      if (error.message !== 'the commit is lost') throw error
      return await this.call(name, input)
    } finally {
      this.network.wake()
    }
  }

  deploy(isRollback) {
    return this.#cluster.deploy({ doc: defineApp({ keepsDeleted: this.keepsDeleted, isRollback }) })
  }

  /** Lets everything run until `isDone` holds, and reports whether that has happened within `ms`. Due alarms may be left for later. */
  async run(ms, isDone = () => false) {
    for (const endMs = this.clock.nowMs + ms; ;) {
      await this.network.whenIdle()
      if (isDone()) return true
      if (await this.#runAlarm()) continue
      if (this.clock.nowMs >= endMs) return false
      this.clock.advance(Math.min(endMs, this.#dueMs))
    }
  }

  /** A request that is under way may still replace its provider. */
  async close() {
    do {
      for (const cleanUp of this.#cleanUps.splice(0)) cleanUp()
      await this.network.whenIdle()
    } while (this.#cleanUps.length > 0)
    this.#cluster.stop()
  }

  #strikes(fault, probability) {
    return this.random.chance(probability) && ++this.faults[fault] > 0
  }

  /** The time of the next alarm. */
  get #dueMs() {
    return Math.ceil(this.session.alarms[0]?.dueMs ?? Infinity)
  }

  /** Brings the cluster to the time of the pages' clock. Its alarms wait for #runAlarm. */
  #followClock() {
    const ms = this.clock.nowMs
    const us = (ms - this.#advanced.ms) * 1000
    if (us > 0) this.#advanced = { ms, done: this.#driver.request({ op: 'advance', us, alarms_max: 0 }) }
    return this.#advanced.done
  }

  // The app has sent its changes, and the node gets an error instead. No two commits in a row are lost, so an alarm
  // never runs out of attempts.
  #loseCommitAtRandom(message) {
    const { type, id, put, edits, alarms } = JSON.parse(message)
    if (type !== 'result' || !(put || edits || alarms)) return message
    this.#hasLostCommit = !this.#hasLostCommit && this.#strikes('lostCommit', 0.04)
    if (!this.#hasLostCommit) return message
    return JSON.stringify({ type, id, error: { code: 'handler_error', message: 'the commit is lost' } })
  }

  /** A page does not get the text of a handler's error, so each lost commit accounts for one such error. */
  #describe(error) {
    if (error.code !== 'handler_error') return error.appCode ?? error.message
    this.#handlerErrors++
    return this.#handlerErrors <= this.faults.lostCommit ? 'the commit is lost' : error.message
  }

  async #crashAtRandom() {
    if (this.#strikes('crash', 0.06)) await this.session.crash()
  }

  async #runAlarm() {
    if (this.#isRunningAlarm || this.#dueMs > this.clock.nowMs) return false
    this.#isRunningAlarm = true
    await this.#crashAtRandom()
    await this.#followClock()
    await this.#driver.request({ op: 'advance', us: 0, alarms_max: 1 })
    this.#isRunningAlarm = false
    this.network.wake()
    return true
  }

  async #replaceProvider(user) {
    const page = this.pages.get(user)
    const places = { hasPlace: !this.polls(user), isCrowded: this.polls(user) && this.seed % 2 === 0 }
    const provider = await this.network.open(user, {
      ...places,
      doc: page.doc,
      connect: false,
      schemaVersion: user === 'old' ? 0 : 1,
    })
    page.provider?.destroy()
    page.provider = provider
    provider.on('error', error => page.errors.push(this.#describe(error)))
    if (page.isOnline) provider.connect()
    // A session has room for only so many tabs. The former provider may still use its tab for a last write.
    const tabs = [...(this.#tabs.get(user) ?? []), provider.tab]
    this.#tabs.set(user, tabs.slice(-2))
    await tabs.at(-3)?.leave()
  }
}
