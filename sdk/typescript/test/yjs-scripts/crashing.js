// Providers and an app on the test kit. At random commits the app crashes, a commit or its reply is lost, or a provider is replaced.
import { setImmediate } from 'node:timers/promises'
import { BatonError } from 'baton-sdk/client'
import { TestSession } from '../../dist/testing/session.js'
import { World } from '../../dist/testing/world.js'
import { Pages } from '../yjs-pages.js'
import { defineApp } from './app.js'
import { newPage, Random } from './script.js'

export class Crashing {
  pages = new Map()
  /** Counts the faults by their kind. */
  faults = { crash: 0, lostCommit: 0, lostReply: 0, reload: 0 }
  #world = new World(undefined)
  #hosted
  #hasLostCommit = false
  #isRunningAlarm = false
  #cleanUps = []

  constructor({ seed, keepsDeleted }, clock) {
    Object.assign(this, { seed, keepsDeleted, clock, random: new Random(seed ^ 0x5eed) })
    this.#hosted = this.#world.open('doc:1', {}, this.#defineApp(false))
    this.session = new TestSession(this.#hosted, this.#world)
    this.network = new Pages({ after: cleanUp => this.#cleanUps.push(cleanUp) }, undefined, this.session)
    this.network.permit('eve', 'listen')
    this.network.beforeRequest = async method => {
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
    return this.#world.background.step(() => this.#hosted.replaceApp(this.#defineApp(isRollback), false))
  }

  /** Lets everything run until `isDone` holds, and reports whether that has happened within `ms`. Due alarms may be left for later. */
  async run(ms, isDone = () => false) {
    for (const endMs = this.clock.nowMs + ms; ; this.#world.nowMs = this.clock.nowMs) {
      do await setImmediate()
      while (this.network.pending > 0)
      if (isDone()) return true
      if (await this.#runAlarm()) continue
      if (this.clock.nowMs >= endMs) return false
      this.clock.advance(Math.min(endMs, this.#hosted.dueMs))
    }
  }

  /** A request that is under way may still replace its provider. */
  async close() {
    do {
      for (const cleanUp of this.#cleanUps.splice(0)) cleanUp()
      await setImmediate()
    } while (this.network.pending > 0 || this.#cleanUps.length > 0)
  }

  #strikes(fault, probability) {
    return this.random.chance(probability) && ++this.faults[fault] > 0
  }

  // No two commits in a row are lost, so an alarm never runs out of attempts.
  #defineApp(isRollback) {
    const losesCommit = () => (this.#hasLostCommit = !this.#hasLostCommit && this.#strikes('lostCommit', 0.04))
    return defineApp({ keepsDeleted: this.keepsDeleted, isRollback, losesCommit })
  }

  async #crashAtRandom() {
    if (this.#strikes('crash', 0.06)) await this.session.crash()
  }

  async #runAlarm() {
    if (this.#isRunningAlarm || this.#hosted.dueMs > this.clock.nowMs) return false
    this.#isRunningAlarm = true
    await this.#crashAtRandom()
    await this.#world.background.step(() => this.#hosted.dueMs <= this.clock.nowMs && this.#hosted.runDue())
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
    provider.on('error', error => page.errors.push(error.appCode ?? error.message))
    if (page.isOnline) provider.connect()
  }
}
