import { type Access, type Attachment, noPlaceCodes, type Opening, type State } from './attachment.js'
import { Caller, type Request, type Response } from './caller.js'
import { hasCode } from './errors.js'
import { Follower } from './follower.js'
import { type Listener, SignalReceiver, SignalSender } from './signals.js'
import { type Limit, now } from './time.js'
import type { PushEvent } from './values.js'

/** After a refusal for lack of a place, requests go over HTTP for so long. */
const noPlaceMs = 10_000

/** The attachments of one handle over the WebSocket: a guest for calls, a listener for queries, one for signals, and one for each `pushes`. */
export class Page {
  readonly #followers = new Set<Follower>()
  readonly #callers: { guest?: Caller; reader?: Caller } = {}
  readonly #noPlaceAt = { guest: -Infinity, reader: -Infinity }
  readonly #sender = new SignalSender()
  #receiver: SignalReceiver | undefined
  #reported: State | undefined

  constructor(readonly access: Access, private readonly onstate: (state: State) => void) {}

  /** Resolves to undefined, and the request has had no effect, if there is no place for the page. */
  async request(request: Request): Promise<Response | undefined> {
    const role = request.writes || this.#callers.guest ? 'guest' : 'reader' // a query follows the calls before it
    if (!this.#callers[role] && now() - this.#noPlaceAt[role] < noPlaceMs) return undefined
    const caller = this.#caller(role)
    try {
      return await caller.request(request)
    } catch (error) {
      if (caller.state.is !== 'ended' || caller.state.error !== error) throw error
      if (role === 'guest' && !request.writes && hasCode(error, 'permission_denied')) return this.request(request) // it may still listen
      if (!hasCode(error, ...noPlaceCodes)) throw error
      this.#noPlaceAt[role] = now()
      return undefined
    }
  }

  attach(limit: Limit, opening?: Opening): Promise<void> { return this.#caller('guest', opening).pin(limit) }

  async detach(): Promise<void> { await Promise.all([this.#leave('guest'), this.#leave('reader')]) }

  async settled(): Promise<void> { await this.#callers.guest?.settled() }

  sendSignal(name: string, payload: Uint8Array): void { this.#sender.send(name, payload, () => this.#caller('guest').stay()) }

  /** Returns a function that removes the listener. */
  listen(listener: Listener): () => void {
    if (this.#receiver) this.#receiver.emit('', this.#receiver.others)
    else this.#watch(this.#receiver = new SignalReceiver(this.access, () => this.#callers.guest?.epoch ?? 0), () => { this.#receiver = undefined })
    const receiver = this.#receiver, { listeners } = receiver
    listeners.add(listener)
    return () => { if (listeners.delete(listener) && listeners.size === 0) receiver.end() }
  }

  /** Yields the pushes. If the connection has no place for them, it returns the position from which HTTP must go on. */
  async *pushes(after: string | 0 | undefined, signal: AbortSignal | undefined): AsyncGenerator<PushEvent, { after: string | undefined } | undefined> {
    const follower = Follower.start(this.access, after), stop = () => follower.end()
    this.#followers.add(follower)
    this.#watch(follower, () => this.#followers.delete(follower))
    signal?.addEventListener('abort', stop)
    try {
      for (let event; (event = await follower.next()) && !signal?.aborted;) yield event
      const { state } = follower
      if (state.is !== 'ended' || signal?.aborted || hasCode(state.error, 'session_closed')) return undefined
      // An event stream would meet the same quota.
      if (hasCode(state.error, ...noPlaceCodes) && !hasCode(state.error, 'quota_exceeded')) return { after: follower.position }
      throw state.error
    } finally {
      signal?.removeEventListener('abort', stop)
      stop()
    }
  }

  #caller(role: 'guest' | 'reader', opening?: Opening): Caller {
    if (this.#callers[role]) return this.#callers[role]
    if (role === 'guest') void this.#leave('reader') // the guest takes the queries too
    const isCurrent = () => this.#callers[role] === caller
    const caller: Caller = this.#callers[role] = new Caller(this.access, role === 'reader', () => isCurrent() && this.#leave(role), opening)
    caller.onsignals = frame => this.#sender.receive(frame)
    this.#watch(caller, () => isCurrent() && delete this.#callers[role])
    return caller
  }

  async #leave(role: 'guest' | 'reader'): Promise<void> {
    const caller = this.#callers[role]
    delete this.#callers[role]
    await caller?.leave()
  }

  #watch(attachment: Attachment, forget: () => void): void {
    attachment.onstate = () => {
      const { state } = attachment
      this.#sender.follow(attachment, attachment === this.#callers.guest)
      if (state.is === 'ended' || state.is === 'idle') forget()
      this.#report(state.is === 'ended' && !hasCode(state.error, ...noPlaceCodes) ? state : undefined)
    }
    this.#report()
  }

  /** Reports the state of the attachment that matters most. One that is just beginning yields to one that is live. */
  #report(end?: State): void {
    const all = [this.#callers.guest, ...this.#followers, this.#receiver, this.#callers.reader].filter(attachment => attachment !== undefined)
    const state = (all.find(attachment => attachment.hasBeenLive) ?? all[0])?.state ?? end ?? (this.#reported?.is === 'ended' ? this.#reported : idle)
    if (state !== this.#reported) this.onstate(this.#reported = state)
  }
}

const idle: State = { is: 'idle' }
