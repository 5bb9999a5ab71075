// Connects providers to a session of the test kit, in the place of the client and the nodes.
import { setTimeout as sleep } from 'node:timers/promises'
import { BatonError } from 'baton-sdk/client'
import { testSession } from 'baton-sdk/testing'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'
import { Places } from '../dist/yjs/places.js'

export class Pages {
  /** Are awaited before and after each request, with its method, its tab and its input. */
  beforeRequest = () => {}
  afterRequest = () => {}
  /** The calls that have taken effect, as [method, input]. */
  calls = []
  /** The number of requests that are under way. */
  pending = 0
  #life = 0
  #presence = new Map()
  #watchers = new Set()
  #wakers = []
  #permissions = new Map()
  #memberWatchers = new Set()
  #idleWaiters = []

  constructor(t, type, session = testSession(type)) {
    Object.assign(this, { t, type, session })
  }

  /** Resolves to a provider that has synced, unless `connect` is false. Without `hasPlace` its WebSocket is full, and with `isCrowded` it knows that. */
  async open(user, { permission, hasPlace = true, isCrowded = false, doc = new Y.Doc(), ...options } = {}) {
    if (permission) this.#permissions.set(user, permission)
    const tab = await this.session.join(user)
    const client = { session: () => this.#handle(tab, hasPlace) }
    while (isCrowded && Places.of(client).hasFree) Places.of(client).take()
    const provider = new BatonProvider(client, 'test:1', doc, options)
    provider.tab = tab
    provider.errors = []
    provider.on('error', error => provider.errors.push(error.appCode ?? error.code))
    this.t.after(provider.destroy)
    if (options.connect !== false) await until(() => provider.synced)
    return provider
  }

  /** Changes a user's permission. With `expels`, the user's tabs learn of it. */
  permit(user, permission, expels = true) {
    this.#permissions.set(user, permission)
    if (expels) for (const watcher of this.#memberWatchers) queueMicrotask(watcher)
  }

  /** Goes back to the state after some calls, which must have been small writes. */
  async restore(calls) {
    const session = testSession(this.type)
    for (const call of (this.calls = this.calls.slice(0, calls))) await session.call(...call)
    this.session = session
    this.isRestored = true
    this.#life++
    this.wake()
  }

  /** Resolves to the pages of a new session that has the state and the items of this one, but not its alarms. */
  async restoreSession(state = {}) {
    const restored = new Pages(this.t, this.type)
    const pieces = (await this.session.items('yPieces')).map(({ key, value }) => [key, [...value]])
    const tail = (await this.session.items('yTail')).map(({ value }) => [...value])
    await restored.session.call('plant', { state: { ...this.session.state, ...state }, pieces, tail })
    await restored.session.crash()
    return restored
  }

  /** Resolves when no request is under way, and none has begun for a turn of the event loop. */
  async whenIdle() {
    do {
      if (this.pending > 0) await new Promise(resolve => this.#idleWaiters.push(resolve))
      await new Promise(setImmediate)
    } while (this.pending > 0)
  }

  /** Delivers the pushes that were made by others than the pages. */
  wake() {
    for (const wake of this.#wakers.splice(0)) wake()
  }

  setPresence({ identity, tab }, value) {
    if (value === undefined) this.#presence.delete(tab)
    else this.#presence.set(tab, { identity, tab, value })
    for (const watcher of this.#watchers) queueMicrotask(watcher)
  }

  #handle(tab, hasPlace) {
    const caller = () => (this.isRestored ? this.session : tab)
    const denial = () =>
      this.#permissions.get(tab.identity) === 'listen'
        ? new BatonError('permission_denied', 'the tab may only listen')
        : undefined
    const checkWrite = () => {
      if (denial()) throw denial()
    }
    const checkPlace = () => {
      if (!hasPlace) throw new BatonError('connection_full', 'the WebSocket is full')
    }
    const request = async (method, input, { idempotencyKey, signal }, work) => {
      signal?.throwIfAborted()
      if (!idempotencyKey) checkPlace()
      this.pending++
      try {
        await this.beforeRequest(method, tab, input)
        const reply = await work()
        await this.afterRequest(method, tab, input)
        return reply
      } finally {
        if (--this.pending === 0) for (const resolve of this.#idleWaiters.splice(0)) resolve()
      }
    }
    let joins = 0
    return {
      state: { is: 'live' },
      get membership() {
        return { isMember: joins > 0 && !denial(), error: denial() }
      },
      watch: watcher => {
        this.#memberWatchers.add(watcher)
        return () => this.#memberWatchers.delete(watcher)
      },
      join: async ({ wait = true }) => {
        if (wait) {
          checkPlace()
          checkWrite()
        }
        joins++
        return async () => void joins--
      },
      call: (method, input, options = {}) =>
        request(method, input, options, async () => {
          checkWrite()
          const reply = await caller().call(method, input)
          this.calls.push([method, input])
          this.wake()
          return reply
        }),
      snapshot: (method, input, options) =>
        request(method, input, options, async () => {
          const lastPush = `${this.session.pushes.length}-${this.#life}`
          return { value: await caller().query(method, input), lastPush }
        }),
      pushes: options => this.#pushes(options),
      setPresence: value => {
        if (value === undefined) return this.setPresence(tab, value)
        checkPlace()
        checkWrite()
        if (JSON.stringify(value)?.length > 4096) throw new BatonError('value_too_large', 'too large')
        this.setPresence(tab, value)
      },
      onPresence: listener => {
        const watcher = () => listener([...this.#presence.values()].filter(other => other.tab !== tab.tab))
        this.#watchers.add(watcher)
        queueMicrotask(watcher)
        return () => this.#watchers.delete(watcher)
      },
    }
  }

  /** The history has 100 pushes. */
  async *#pushes({ after, signal }) {
    let [seq, life] = after.split('-').map(Number)
    signal.addEventListener('abort', () => this.wake())
    while (!signal.aborted) {
      const { pushes } = this.session,
        missed = pushes.length - 100 - seq
      if (life !== this.#life) yield { type: 'gap', missed: 0, id: `${(seq = pushes.length)}-${(life = this.#life)}` }
      else if (missed > 0) yield { type: 'gap', missed, id: `${(seq += missed)}-${life}` }
      else if (seq < pushes.length) yield { type: 'push', ...pushes[seq], id: `${++seq}-${life}` }
      else await new Promise(wake => this.#wakers.push(wake))
    }
  }
}

/** The call that `restoreSession` needs. */
export function plant(tx, { state, pieces, tail }) {
  Object.assign(tx.state, state)
  for (const [key, bytes] of pieces) tx.yPieces.set(key, Uint8Array.from(bytes))
  for (const bytes of tail) tx.yTail.append(Uint8Array.from(bytes))
}

export async function until(isDone) {
  for (const deadline = Date.now() + 60_000; !(await isDone()); await sleep(1)) {
    if (Date.now() > deadline) throw new Error(`timed out: ${isDone}`)
  }
}
