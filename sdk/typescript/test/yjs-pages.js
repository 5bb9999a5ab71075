// Connects providers to a session of the test kit, in the place of the client and the nodes.
import { BatonError } from 'baton-sdk/client'
import { testSession } from 'baton-sdk/testing'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'

export class Pages {
  /** Is awaited before each request, with its method. */
  beforeRequest = () => {}
  /** The calls that have taken effect, as [method, input]. */
  calls = []
  #life = 0
  #presence = new Map()
  #watchers = new Set()
  #wakers = []

  constructor(t, type) {
    Object.assign(this, { t, type, session: testSession(type) })
  }

  /** Resolves to a provider that has synced, unless `connect` is false. */
  async open(user, { permission = 'call', doc = new Y.Doc(), ...options } = {}) {
    const tab = await this.session.join(user, { permission })
    const provider = new BatonProvider({ session: () => this.#handle(tab) }, 'test:1', doc, options)
    provider.errors = []
    provider.on('error', error => provider.errors.push(error.appCode ?? error.code))
    this.t.after(provider.destroy)
    if (options.connect !== false) await until(() => provider.synced)
    return provider
  }

  /** Goes back to the state after some calls, which must have been small writes. */
  async restore(calls) {
    const session = testSession(this.type)
    for (const call of this.calls = this.calls.slice(0, calls)) await session.call(...call)
    this.session = session
    this.isRestored = true
    this.#life++
    this.wake()
  }

  /** Delivers the pushes that were made by others than the pages. */
  wake() { for (const wake of this.#wakers.splice(0)) wake() }

  setPresence({ identity, tab }, value) {
    if (value === undefined) this.#presence.delete(tab)
    else this.#presence.set(tab, { identity, tab, value })
    for (const watcher of this.#watchers) queueMicrotask(watcher)
  }

  #handle(tab) {
    const caller = () => this.isRestored ? this.session : tab
    const checkWrite = () => { if (tab.permission === 'listen') throw new BatonError('permission_denied', 'the tab may only listen') }
    return {
      state: { is: 'live' },
      attach: async () => checkWrite(),
      detach: async () => this.setPresence(tab, undefined),
      call: async (method, input) => {
        await this.beforeRequest(method)
        const reply = await caller().call(method, input)
        this.calls.push([method, input])
        this.wake()
        return reply
      },
      snapshot: async (method, input, { signal }) => {
        signal.throwIfAborted()
        await this.beforeRequest(method)
        const lastPush = [this.#life, this.session.pushes.length]
        return { value: await caller().query(method, input), lastPush }
      },
      pushes: options => this.#pushes(options),
      setPresence: value => {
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
  async *#pushes({ after: [life, seq], signal }) {
    signal.addEventListener('abort', () => this.wake())
    while (!signal.aborted) {
      const { pushes } = this.session, missed = pushes.length - 100 - seq
      if (life !== this.#life) yield { type: 'gap', missed: 0, id: [life = this.#life, seq = pushes.length] }
      else if (missed > 0) yield { type: 'gap', missed, id: [life, seq += missed] }
      else if (seq < pushes.length) yield { type: 'push', ...pushes[seq], id: [life, ++seq] }
      else await new Promise(wake => this.#wakers.push(wake))
    }
  }
}

export async function until(isDone) {
  for (const deadline = Date.now() + 60_000; !await isDone(); await new Promise(setImmediate)) {
    if (Date.now() > deadline) throw new Error(`timed out: ${isDone}`)
  }
}
