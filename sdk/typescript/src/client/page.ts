import { type Access, type Attachment, noPlaceCodes, type Opening, type State } from './attachment.js'
import { Caller, type Request, type Response } from './caller.js'
import { errorOf, hasCode } from './errors.js'
import { Follower } from './follower.js'
import { Listeners } from './listeners.js'
import type { Login } from './login.js'
import { type FollowedReply, QueryFollower } from './query-follower.js'
import { type Listener, SignalReceiver, SignalSender } from './signals.js'
import { detachedEnd, type StreamLink } from './stream-link.js'
import { after, type Limit, now } from './time.js'
import type { PushEvent } from './values.js'

/**
 * How long requests fall back to HTTP after a node has refused a WebSocket channel because there are too many clients.
 * Then the WebSocket is tried again.
 */
const noPlaceMs = 10_000
/** How long the page stays attached to the session after its last request or signal. */
const idleMs = 10_000
/** The minimum delay before a page that was refused as a member tries to join again by itself. */
const rejoinMs = 1000

/** Whether the page is a member of its session. */
export interface Membership {
  /** Whether the page has joined the session. Stays true while the page reconnects. */
  isMember: boolean
  /** Why the page was refused, or is a member no longer: usually a BatonError. */
  error: Error | undefined
}

export interface PageOwner {
  /** Called when the session handle's connection state, or its membership in the session, may have changed. */
  changed(state: State): void
  /** Called when a node has refused a signal or a presence value that the page sent. */
  refused(error: unknown): void
}

/**
 * The two kinds of connections that carry requests to a session. A `guest` sends calls, and makes the page a member of
 * the session. A `reader` only sends queries.
 */
type Role = 'guest' | 'reader'

/**
 * The WebSocket side of one session handle. It holds the handle's listeners, presence and membership, and starts and
 * ends the attachments (logical connections to the session) that they need. An attachment starts at once, but ends only
 * in a later turn of the event loop, so the session does not notice if the page leaves and immediately rejoins. Each
 * loop over `pushes` has its own attachment.
 */
export class Page {
  readonly #login: Login
  readonly #listeners: Listeners
  readonly #sender = new SignalSender(
    () => this.#callers.guest,
    () => this.access.starts.of(this.access.id) !== undefined,
  )
  /** What keeps the page a member of the session: one entry for each active `join`, stream and call. */
  readonly #reasons = new Set<object>()
  #joins = 0
  /** The streams that the application has just created, and whose opening request is not queued yet. */
  readonly #newStreams = new Set<StreamLink>()
  #detaches = 0
  readonly #usedUntil = { guest: 0, reader: 0 }

  /** All of this handle's connections to the session that have not ended, including those that are closing. */
  readonly #attachments = new Set<Attachment>()
  readonly #followers = new Set<Follower>()
  readonly #callers: { guest?: Caller; reader?: Caller } = {}
  readonly #leaving = new Set<Promise<void>>()
  #receiver: SignalReceiver | undefined
  #queryFollower: QueryFollower | undefined
  /**
   * The earliest time at which the connection for calls (`guest`) and the one for incoming signals (`receiver`) may
   * start again after a failure. 0 means at once. Infinity means that access was denied, and lasts until an event such
   * as a `join` allows a retry.
   */
  readonly #retryAt = { guest: 0, receiver: 0 }
  readonly #noPlaceAt = { guest: -Infinity, reader: -Infinity }
  #refusal: { error: unknown; at: number } | undefined
  #state = idle
  #stopTimer = (): void => {}
  #unwatchLogin = (): void => {}

  constructor(
    readonly access: Access,
    private readonly owner: PageOwner,
  ) {
    this.#login = access.tokens.login
    this.#listeners = new Listeners(this.#login)
  }

  get membership(): Membership {
    return { isMember: this.#callers.guest?.hasBeenLive ?? false, error: this.#refusal?.error as Error | undefined }
  }

  /**
   * Sends a request over the WebSocket. Resolves to undefined if the node refuses the connection because there are too
   * many clients. The request has then not run, and can be sent over HTTP instead.
   */
  async request(request: Request): Promise<Response | undefined> {
    // A query uses the connection for calls (`guest`) while that is in use, so that it runs after earlier calls.
    // Otherwise it uses the read-only connection (`reader`).
    const role = request.writes || (this.#callers.guest && this.#wantsGuest) ? 'guest' : 'reader'
    if (!this.#callers[role] && now() - this.#noPlaceAt[role] < noPlaceMs) return undefined
    const caller = this.#caller(role),
      detaches = this.#detaches
    if (request.writes) this.#reasons.add(request)
    try {
      return await caller.request(request)
    } catch (error) {
      if (caller.state.is !== 'ended' || caller.state.error !== error) throw error
      // The connection for calls was denied, but the user may still be allowed to query. Retry the query on a read-only
      // connection.
      if (role === 'guest' && !request.writes && hasCode(error, 'permission_denied')) return this.request(request)
      if (!hasCode(error, ...noPlaceCodes)) throw error
      this.#noPlaceAt[role] = now()
      return undefined
    } finally {
      this.#reasons.delete(request)
      const keepsCaller = caller.hasBeenLive && detaches === this.#detaches && (request.writes || role === 'reader')
      if (keepsCaller) this.#usedUntil[role] = now() + idleMs
      if (!caller.isBusy) this.#reconcileIn(0)
    }
  }

  /**
   * Sends the call that opens a stream, in a later turn of the event loop, so that a stream that is closed at once
   * sends nothing. The stream fails if the node refuses the connection for having too many clients, because streams
   * cannot fall back to HTTP.
   */
  openStream(stream: StreamLink, request: Request): void {
    let guest: Caller | undefined
    this.#reasons.add(stream)
    this.#newStreams.add(stream)
    after(0, () => {
      this.#newStreams.delete(stream)
      if (this.#login.ended) stream.drop(this.#login.ended.error)
      if (stream.withdrawn.aborted) return
      guest = this.#caller('guest')
      guest.openStream(stream, request)
    })
    void stream.released.then(() => {
      const keepsGuest = this.#reasons.delete(stream) && guest?.hasBeenLive && guest === this.#callers.guest
      if (keepsGuest) this.#usedUntil.guest = now() + idleMs
      this.#reconcileIn(0)
    })
  }

  /** Creates the session. The page does not become a member, but stays attached for `idleMs`, as after a query. */
  async open(limit: Limit, opening: Opening): Promise<void> {
    const reader = this.#add((this.#callers.reader = new Caller(this.access, true, { opening })))
    try {
      await reader.whenAttached(limit)
    } catch (error) {
      reader.end()
      throw error
    }
    this.#usedUntil.reader = now() + idleMs
    this.#reconcileIn(0)
  }

  /**
   * Makes the page a member of the session until the returned function is called, or `limit.signal` aborts. If `waits`
   * is true, the promise resolves only once the session has accepted the page.
   */
  async join(limit: Limit, waits: boolean): Promise<() => Promise<void>> {
    const reason = {}
    const release = () => {
      limit.signal?.removeEventListener('abort', leave)
      this.#reconcileIn(0)
      if (!this.#reasons.delete(reason)) return false
      this.#joins--
      return this.#joins === 0
    }
    const leave = async () => {
      if (release()) await this.#leaveWhenSettled()
    }
    limit.signal?.addEventListener('abort', leave)
    this.#reasons.add(reason)
    this.#joins++
    this.#revive()
    try {
      if (waits) await this.#caller('guest').whenAttached(limit)
    } catch (error) {
      release()
      throw error
    }
    return leave
  }

  /** Cancels the streams of a session that was closed, and waits until the page has left. */
  async forgetSession(): Promise<void> {
    this.clearPresence()
    for (const stream of [...this.#newStreams, ...(this.#callers.guest?.streams ?? [])]) {
      stream.cancel(detachedEnd())
      this.#reasons.delete(stream)
    }
    await this.#leaveWhenSettled()
  }

  /**
   * Waits for all earlier requests, and then leaves the session, unless a `join`, a stream or a new call still needs
   * the membership.
   */
  async #leaveWhenSettled(): Promise<void> {
    this.#detaches++
    this.#usedUntil.guest = this.#usedUntil.reader = 0
    do {
      await Promise.all([this.settled(), this.#callers.reader?.settled()])
      await new Promise<void>(resolve => after(0, resolve))
    } while (this.#callers.guest?.isBusy && !this.#wantsGuest)
    this.#reconcile()
    await Promise.all(this.#leaving)
  }

  async settled(): Promise<void> {
    await this.#callers.guest?.settled()
  }

  /** Sends the signal `name` to the session. If `name` is '', `payload` is this tab's new presence value instead. */
  sendSignal(name: string, payload: Uint8Array): void {
    this.#sender.send(name, payload)
    if (name) this.#usedUntil.guest = now() + idleMs
    if (this.#callers.guest) return
    if (hasCode(this.#refusal?.error, 'permission_denied', 'application_error', 'unknown_session')) this.#rejoin()
    if (this.#retryAt.guest > now() + rejoinMs) this.#sender.dropUnsent()
    this.#beginNow()
  }

  clearPresence(): void {
    this.#sender.clearPresence()
    this.#reconcileIn(0)
  }

  /** Adds a listener for signals and presence. Returns a function that removes the listener. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener)
    if (this.#receiver) this.#listeners.emit('', this.#receiver.others, undefined, listener)
    this.#retryAt.receiver = 0
    this.#beginNow()
    return () => {
      this.#listeners.delete(listener)
      this.#reconcileIn(0)
    }
  }

  /**
   * Yields the session's pushes, and calls `started` once connected. If the node refuses the connection because there
   * are too many clients, returns the position from which the caller must continue over HTTP.
   */
  async *pushes(
    after: string | 0 | undefined,
    signal: AbortSignal | undefined,
    started: () => void,
  ): AsyncGenerator<PushEvent, { after: string | undefined } | undefined> {
    const follower = Follower.start(this.access, after, started),
      stop = () => follower.end()
    this.#followers.add(follower)
    this.#add(follower)
    signal?.addEventListener('abort', stop)
    try {
      for (let event; (event = await follower.next()) && !signal?.aborted && !this.#login.ended;) yield event
      if (signal?.aborted) return undefined
      const state = this.#login.ended ?? follower.state
      if (state.is !== 'ended' || hasCode(state.error, 'session_closed')) return undefined
      // Do not fall back to HTTP after `quota_exceeded`: the same quota applies there.
      if (hasCode(state.error, ...noPlaceCodes) && !hasCode(state.error, 'quota_exceeded'))
        return { after: follower.position }
      throw state.error
    } finally {
      signal?.removeEventListener('abort', stop)
      stop()
    }
  }

  /** Yields a query's reply or error, and then each different one as the session changes, until `signal` aborts. */
  async *follow({ method, payload }: Request, signal: AbortSignal | undefined): AsyncGenerator<FollowedReply, void> {
    if (!this.#queryFollower) this.#add((this.#queryFollower = new QueryFollower(this.access)))
    yield* this.#queryFollower.follow(method, payload, signal, () => this.#reconcileIn(0))
  }

  get #wantsGuest(): boolean {
    return this.#reasons.size > 0 || now() < this.#usedUntil.guest
  }

  /**
   * Forgets that the session has refused this client, and at once retries the connections for calls and signals that
   * are still needed.
   */
  #revive(): void {
    this.#retryAt.receiver = 0
    this.#retryAt.guest = 0
    this.#refusal = undefined
    this.#beginNow()
  }

  /**
   * Lets a page that was refused as a member try to join again soon, because the user's permission may have changed.
   */
  #rejoin(): void {
    if (this.#refusal && this.#retryAt.guest === Infinity) this.#retryAt.guest = this.#refusal.at + rejoinMs
  }

  #beginNow(): void {
    this.#beginAttachments()
    this.#reconcileIn(0)
  }

  #beginAttachments(): void {
    const retryAt = this.#retryAt
    if (this.#login.ended) return
    if (!this.#receiver && this.#listeners.size > 0 && now() >= retryAt.receiver) {
      this.#add(
        (this.#receiver = new SignalReceiver(this.access, this.#listeners, () => this.#callers.guest?.epoch ?? 0)),
      )
    }
    if (this.#wantsGuest && now() >= retryAt.guest) this.#caller('guest', retryAt.guest > 0)
  }

  /**
   * Closes the connections to the session that are no longer needed, and opens those that are missing. Schedules itself
   * again for the next idle timeout or retry.
   */
  #reconcile(): void {
    this.#stopTimer()
    if (this.#login.ended) return
    const time = now(),
      usedUntil = this.#usedUntil,
      { guest, reader } = this.#callers
    const guestTakesQueries = guest?.hasBeenLive && this.#wantsGuest
    if (this.#listeners.size === 0) this.#receiver?.end()
    if (this.#queryFollower?.isIdle) this.#queryFollower.end()
    if (!this.#wantsGuest && !guest?.isBusy) this.#leave('guest')
    if (!reader?.isBusy && (time >= usedUntil.reader || guestTakesQueries)) this.#leave('reader')
    this.#beginAttachments()
    this.#sender.flush()
    const dueAt = Math.min(
      ...[
        this.#listeners.size > 0 ? this.#retryAt.receiver : 0,
        this.#wantsGuest ? this.#retryAt.guest : 0,
        this.#callers.guest ? usedUntil.guest : 0,
        this.#callers.reader ? usedUntil.reader : 0,
      ].filter(dueAt => dueAt > time),
    )
    if (dueAt < Infinity) this.#reconcileIn(dueAt - time)
  }

  #reconcileIn(ms: number): void {
    this.#stopTimer()
    this.#stopTimer = after(ms, () => this.#reconcile())
  }

  #caller(role: Role, trustsToken = false): Caller {
    if (!this.#callers[role])
      this.#add((this.#callers[role] = new Caller(this.access, role === 'reader', { trustsToken })))
    return this.#callers[role]!
  }

  #leave(role: Role): void {
    const caller = this.#callers[role]
    if (role === 'guest') this.#sender.dropUnsent()
    if (!caller) return
    delete this.#callers[role]
    const left: Promise<void> = caller.leave().then(() => void this.#leaving.delete(left))
    this.#leaving.add(left)
  }

  #add<A extends Attachment>(attachment: A): A {
    if (this.#attachments.size === 0) this.#unwatchLogin = this.#login.watch(this.#logOut)
    this.#attachments.add(attachment)
    attachment.onstate = () => this.#onState(attachment)
    if (attachment instanceof Caller)
      attachment.onsignals = ({ signals: [refused] }) => refused?.code && this.owner.refused(errorOf(refused))
    this.#report()
    return attachment
  }

  #onState(attachment: Attachment): void {
    const { state } = attachment
    if (state.is === 'live') this.#onLive(attachment)
    else if (state.is !== 'away') this.#onEnd(attachment, state.is === 'ended' ? state.error : undefined)
    this.#report(state.is === 'ended' && !hasCode(state.error, ...noPlaceCodes) ? state : undefined)
  }

  /**
   * Called when one of the handle's connections to the session is established. A node has thus accepted the user, so
   * the connections that were refused earlier may try again.
   */
  #onLive(attachment: Attachment): void {
    if (attachment === this.#callers.guest) {
      this.#refusal = undefined
      this.#retryAt.guest = 0
      this.#sender.restorePresence()
    }
    this.#rejoin()
    if (this.#retryAt.receiver === Infinity) this.#retryAt.receiver = 0
    this.#reconcileIn(0)
  }

  #onEnd(attachment: Attachment, error: unknown): void {
    const retryAt = error === undefined ? 0 : hasCode(error, ...noPlaceCodes) ? now() + noPlaceMs : Infinity
    const isRevoked = hasCode(error, 'revoked')
    this.#attachments.delete(attachment)
    this.#followers.delete(attachment as Follower)
    if (this.#attachments.size === 0) this.#unwatchLogin()
    if (attachment === this.#callers.reader) delete this.#callers.reader
    if (attachment === this.#queryFollower) this.#queryFollower = undefined
    if (attachment === this.#receiver) {
      this.#receiver = undefined
      this.#retryAt.receiver = retryAt
      this.#listeners.blind()
    }
    if (attachment === this.#callers.guest) {
      delete this.#callers.guest
      this.#usedUntil.guest = 0
      this.#refuseGuest(error, retryAt)
    }
    if (isRevoked) {
      // The user's access was revoked, so end the handle's other connections to the session too. One that is
      // reconnecting would otherwise regain access with a new token.
      for (const other of this.#attachments) other.end(error)
      this.#retryAt.guest = this.#retryAt.receiver = Infinity
      this.#refusal = { error, at: now() }
    }
    this.#reconcileIn(0)
  }

  #refuseGuest(error: unknown, retryAt: number): void {
    this.#retryAt.guest = retryAt
    this.#refusal = error === undefined ? undefined : { error, at: now() }
    const hadUnsent = this.#sender.dropUnsent()
    if (hadUnsent && error && !this.#login.ended) this.owner.refused(error)
  }

  /**
   * Called at a logout. Fails all pending requests and streams at once, and resolves when all connections to the
   * session have closed.
   */
  readonly #logOut = async (): Promise<void> => {
    const { error } = this.#login.ended!
    this.#stopTimer()
    for (const stream of this.#newStreams) stream.drop(error)
    this.#sender.clearPresence()
    this.#sender.dropUnsent()
    await Promise.all(
      [...this.#attachments].map(attachment =>
        attachment instanceof Caller ? attachment.abandon(error) : attachment.end(error),
      ),
    )
  }

  /**
   * Updates the session handle's `state`. A handle may have several connections to its session, which are listed below
   * by importance. The state is that of the first one that has ever been established, or else of the first one. If none
   * is left, the state is `end`, the final state of the connection that has just failed, if given.
   */
  #report(end?: State): void {
    const { guest, reader } = this.#callers
    const all = [guest, ...this.#followers, this.#queryFollower, this.#receiver, reader].filter(
      attachment => attachment !== undefined,
    )
    this.#state =
      (all.find(attachment => attachment.hasBeenLive) ?? all[0])?.state ??
      end ??
      (this.#state.is === 'ended' ? this.#state : idle)
    this.owner.changed(this.#state)
  }
}

const idle: State = { is: 'idle' }
