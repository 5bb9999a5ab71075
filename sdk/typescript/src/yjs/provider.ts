// The page's side of a Yjs document. It does not import the client itself, so it also works with /baton.js.
import { Awareness } from 'y-protocols/awareness'
import * as Y from 'yjs'
import type { AnyType, BatonError, Client, Session } from '../client.js'
import { collides, collisionCode, collisionMessage } from './collisions.js'
import { Delivered } from './delivered.js'
import { encodeSince } from './encoding.js'
import { appCodeOf, codeOf, refusal } from './errors.js'
import { Outbox } from './outbox.js'
import { backoffMs, pause } from './pause.js'
import { Peers } from './peers.js'
import { Places } from './places.js'
import { type Cursor, fromBase64, type Protocol, type Terms, topic } from './protocol.js'
import { Sender } from './sender.js'
import { inheritChanges, Subdocs } from './subdocs.js'
import { Transfer } from './transfer.js'

export type Status = 'connecting' | 'connected' | 'disconnected'

export interface ProviderEvents {
  status(event: { status: Status }): void
  /** `sync` and `synced` are the same event: the property `synced` has changed. */
  sync(synced: boolean): void
  synced(synced: boolean): void
  saved(saved: boolean): void
  readOnly(readOnly: boolean): void
  /** The property `outdated` has become true. Ask the user to reload. */
  outdated(): void
  /** Usually a BatonError. The provider tries again, unless it is `disconnected` or `readOnly` now. */
  error(error: Error & { code?: string; appCode?: string | undefined }): void
}

export interface ProviderOptions {
  /** The default is a new one, which `destroy` destroys. */
  awareness?: Awareness
  /** With true, the provider opens a session with a chosen id if there is none, also one that was deleted. It never does after an end. */
  open?: boolean
  /** With false, the provider waits for `connect()`. */
  connect?: boolean
  /** The version of the editor's schema: a whole number, by default 0. The page may write unless the app's `minSchemaVersion` is higher. */
  schemaVersion?: number
}

/** The session, or the page's access to it, has ended. */
const finalCodes =
  /^(unknown_session|session_(closed|expired)|bad_(secret|session_id)|revoked|logged_out|permission_denied|not_authorised|application_error|wrong_cluster|token_.*)$/

/** A provider without a place looks for changes so often at most, and asks in each tenth round whether the user may write. */
const pollMs = 1000,
  probeRounds = 10
/** After a node has refused a place, the provider polls for so long. */
const noPlaceMs = 60_000

const emptyUpdate = new Uint8Array(2)

/** Keeps a Y.Doc equal to the document of a session whose type comes from `defineYDoc`. `T` is `typeof` that type. */
export class BatonProvider<T extends AnyType = AnyType> {
  readonly awareness: Awareness
  readonly #newSession: (open: boolean) => Session<any>
  readonly #ownsAwareness: boolean
  readonly #outbox: Outbox
  readonly #sender: Sender
  readonly #subdocs: Subdocs
  readonly #peers: Peers
  readonly #places: Places
  readonly #schemaVersion: number
  readonly #listeners = new Map<string, Set<(value: any) => void>>()
  readonly #reported = { status: 'disconnected' as Status, synced: false, saved: true, readOnly: false }
  #session: Session<Protocol>
  /** Exists from `connect` to `disconnect`. */
  #connection: AbortController | undefined
  /** Aborts the present attempt to follow the document. */
  #following: AbortController | undefined
  /** What the page has read. Without it, the page reads the whole document, and finds out what that lacks. */
  #position: { cursor: Cursor | undefined; lastPush: string } | undefined
  #delivered = new Delivered()
  /** The running transaction has only what the session has delivered. */
  #isPureDelivery = false
  /** The document has other edits than the session under the same ids, and so can never be saved. */
  #collision: unknown
  #isSynced = false
  /** `socket` while the page has a place on the WebSocket, and `http` while it polls. */
  #route: 'socket' | 'http' | undefined
  #isDestroyed = false
  /** The document is a subdocument that was unloaded. The provider stays until it is saved. */
  #isUnloaded = false
  #hasUntriedEdit = false
  #presence: string | undefined
  /** Why the user may not write; why this page may not; and why the session's handle is of no more use. */
  #denial: unknown
  #outdated: unknown
  #end: unknown

  /**
   * `session` is the id of a session, for a client with credentials, or else a ticket. It throws a TypeError for a client with an
   * API token.
   */
  constructor(
    client: Client,
    session: string | { ticket: string },
    readonly doc: Y.Doc,
    { awareness, open = false, connect = true, schemaVersion = 0 }: ProviderOptions = {},
  ) {
    if (!Number.isSafeInteger(schemaVersion) || schemaVersion < 0)
      throw new RangeError('schemaVersion is a whole number')
    this.#schemaVersion = schemaVersion
    this.#newSession = open =>
      typeof session === 'string' ? client.session(session, { open }) : client.resume(session.ticket)
    this.#session = this.#newSession(open)
    this.#places = Places.of(client)
    inheritChanges(doc)
    this.#ownsAwareness = !awareness
    this.awareness = awareness ?? new Awareness(doc)
    this.#peers = new Peers(this.awareness, this)
    this.#outbox = new Outbox(doc)
    this.#sender = new Sender(this.#outbox, {
      permit: () => this.#permitSending(),
      send: (update, signal) => this.#send(update, signal),
      saved: () => this.#report(),
      failed: error => this.#onFailedSend(error),
    })
    const clocks = new Map([...doc.store.clients.keys()].map(client => [client, 0]))
    if (clocks.size > 0) this.#outbox.add(encodeSince(doc, clocks, Y.createDeleteSetFromStructStore(doc.store), doc.gc))
    else if (holdsBack(doc)) this.#outbox.add(emptyUpdate)
    this.#subdocs = new Subdocs(doc, this, {
      changed: () => this.#report(),
      failed: error => this.#emit('error', error),
      isDestroyed: () => this.#isDestroyed,
    })
    this.#reported.saved = this.saved
    this.#subdocs.tellParent()
    doc.on('update', this.#onUpdate)
    doc.on('afterTransaction', this.#afterTransaction)
    doc.on('destroy', this.#onDestroyedDoc)
    this.awareness.on('update', this.#showPresence)
    if (connect) this.connect()
  }

  // Vue wraps untagged objects in proxies, which have no private fields.
  get [Symbol.toStringTag](): string {
    return 'BatonProvider'
  }

  /** The handle for the application's own calls. Leave its `onerror` and its presence to the provider. */
  get session(): Session<T> {
    return this.#session as Session<any>
  }

  get status(): Status {
    return !this.#connection
      ? 'disconnected'
      : this.#isSynced && this.#session.state.is !== 'away'
        ? 'connected'
        : 'connecting'
  }

  /** The page has loaded the document, and follows its changes. */
  get synced(): boolean {
    return this.#isSynced
  }

  /** All changes of the page's document are committed, and those of its subdocuments. */
  get saved(): boolean {
    return !this.#collision && this.#outbox.isEmpty && this.#subdocs.areSaved
  }

  /** The page has only the permission `listen`, or is `outdated`. It is known once `synced` is true. */
  get readOnly(): boolean {
    return (this.#outdated ?? this.#denial) !== undefined
  }

  /** The page's `schemaVersion` is lower than the document allows. The page follows the document, but writes no more. */
  get outdated(): boolean {
    return this.#outdated !== undefined
  }

  /**
   * Resolves when all changes up to now are committed, however long the page is offline. It rejects if the page may not write,
   * if its access ends, at `destroy`, and if a subdocument has changes and no provider.
   */
  async whenSaved(): Promise<void> {
    if (this.#collision) throw this.#collision
    const obstacle = this.#end ?? this.#outdated ?? this.#denial
    if (obstacle && !this.#outbox.isEmpty) throw obstacle
    await Promise.all([this.#outbox.wait(), this.#subdocs.whenSaved()])
  }

  /** Returns the user of another tab in `awareness`, as the node has verified it. It is empty for an anonymous tab. */
  identityOf(clientID: number): string | undefined {
    return this.#peers.identityOf(clientID)
  }

  on<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void {
    this.#listeners.set(name, (this.#listeners.get(name) ?? new Set()).add(listener))
  }

  off<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void {
    this.#listeners.get(name)?.delete(listener)
  }

  once<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void {
    const first = (value?: any) => {
      this.off(name, first)
      listener(value as never)
    }
    this.on(name, first)
  }

  /** Connects. After the end of the session or the access it uses a new handle, which opens nothing. */
  connect(): void {
    if (this.#isDestroyed) throw new TypeError('the provider was destroyed: create another')
    if (this.#connection) return
    if (this.#end) [this.#session, this.#position] = [this.#newSession(false), undefined]
    this.#end = this.#denial = undefined
    if (this.#places.hasFree) this.#session.onPresence(() => {})() // throws unless the handle is a page's
    this.#session.onerror = error => this.#onFailedPresence(error)
    this.#connection = new AbortController()
    this.#connection.signal.addEventListener(
      'abort',
      this.#session.watch(() => this.#report()),
    )
    void this.#stayConnected(this.#connection.signal)
    this.#report()
  }

  /** Leaves the session. The document stays editable, and `connect` merges its changes. */
  disconnect(): void {
    if (!this.#connection) return
    this.#connection.abort()
    this.#following?.abort()
    this.#connection = this.#presence = this.#route = undefined
    this.#isSynced = false
    this.#session.setPresence(undefined)
    this.#peers.show([])
    this.#report()
  }

  /** Ends the provider for good. Unsaved changes get one last attempt; to be sure of them, await `whenSaved` first. */
  readonly destroy = (): void => {
    if (this.#isDestroyed) return
    this.#isDestroyed = true
    if (this.#connection && this.#position && !this.readOnly && !this.#outbox.isEmpty) void this.#sendLast()
    this.disconnect()
    this.#subdocs.destroy()
    this.#outbox.failWaiters((this.#end = new Error('the provider was destroyed before the changes were saved')))
    this.doc.off('update', this.#onUpdate)
    this.doc.once('update', this.#onUpdate) // a later edit is not saved
    this.doc.off('afterTransaction', this.#afterTransaction)
    this.doc.off('destroy', this.#onDestroyedDoc)
    this.awareness.off('update', this.#showPresence)
    if (this.#ownsAwareness) this.awareness.destroy()
    this.#listeners.clear()
  }

  readonly #onDestroyedDoc = (): void => {
    if (this.saved || !this.#subdocs.hasLiveParent) this.destroy()
    else this.#isUnloaded = true
  }

  /** Sends the outbox once, over HTTP, because the provider leaves the WebSocket. If that fails, `saved` stays false. */
  async #sendLast(): Promise<void> {
    const { update, number } = this.#outbox.peek()
    const transfer = new Transfer(this.#session, this.#schemaVersion, this.#places)
    const isSaved = await transfer.send(update, new AbortController().signal).catch(() => false)
    if (isSaved) this.#outbox.confirm(number)
    this.#report()
  }

  async #stayConnected(connection: AbortSignal): Promise<void> {
    for (let failures = 0; !connection.aborted;) {
      const { signal } = (this.#following = new AbortController())
      try {
        await this.#follow(signal)
      } catch (error) {
        if (signal.aborted) continue
        failures = this.#isSynced ? 0 : failures + 1
        this.#isSynced = false
        if (finalCodes.test(codeOf(error)) && !(error as BatonError).retryable) this.#endWith(error)
        else this.#emit('error', error)
        this.#report()
        await pause(backoffMs(failures), connection)
      }
    }
  }

  /** Loads the document and applies its changes, until the signal aborts or the route must change. */
  async #follow(signal: AbortSignal): Promise<void> {
    const release = this.#places.take()
    if (!release) return this.#poll(signal, 0)
    let leave
    try {
      // A viewer stays a candidate, and becomes a member when the user's permission rises.
      leave = await this.#session.join({ signal, wait: false })
      if (await this.#attach(signal)) return await this.#listen(signal)
    } finally {
      void leave?.()
      release()
    }
    await this.#poll(signal, noPlaceMs)
  }

  /** Makes the page a member, which keeps the document in the app's memory. It reports whether the WebSocket has a place. */
  async #attach(signal: AbortSignal): Promise<boolean> {
    let denial
    try {
      const leave = await this.#session.join({ signal })
      void leave() // the caller's join goes on
    } catch (error) {
      if (['connection_full', 'quota_exceeded'].includes(codeOf(error))) return false
      if (codeOf(error) === 'permission_denied') denial = error
      else if (codeOf(error) !== 'too_many') throw error // without a place in the session, calls go over HTTP
    }
    signal.throwIfAborted()
    this.#route = 'socket'
    this.#presence = undefined
    this.#setDenial(denial)
    this.#showPresence()
    return true
  }

  async #listen(signal: AbortSignal): Promise<void> {
    const stopPresence = this.#session.onPresence(others => signal.aborted || this.#peers.show(others))
    const stopWatching = this.#session.watch(() => signal.aborted || this.#followMembership())
    try {
      const position = await this.#sync(signal)
      for await (const event of this.#session.pushes({ after: position.lastPush, signal })) {
        if (event.type === 'gap' && event.missed === 0) return this.#startOver() // the cluster was restored
        if (event.type === 'push' && event.topic !== topic) continue
        if (event.type === 'push' && event.value) this.#receive([fromBase64(event.value)])
        else await this.#catchUp(signal)
        position.lastPush = event.id
      }
      if (!signal.aborted) this.#endWith(Object.assign(new Error('the session was closed'), { code: 'session_closed' }))
    } finally {
      stopPresence()
      stopWatching()
    }
  }

  #followMembership(): void {
    const { isMember, error } = this.#session.membership
    if (codeOf(error) === 'permission_denied') this.#setDenial(error)
    else if (isMember || codeOf(error) === 'too_many') this.#setDenial(undefined)
  }

  /**
   * Follows the document without a place, for `minMs` and then until a place is free. An event stream for each document would use up
   * the six connections that a browser has for a host over HTTP/1.1, and block all other requests.
   */
  async #poll(signal: AbortSignal, minMs: number): Promise<void> {
    const until = Date.now() + minMs
    this.#route = 'http'
    this.#session.setPresence(undefined)
    this.#peers.show([])
    await this.#places.waitForTurn(signal)
    await this.#probePermission(signal)
    signal.throwIfAborted()
    const position = await this.#sync(signal)
    for (let round = 1; !this.#places.hasFree || Date.now() < until; round++) {
      await pause(pollMs, signal)
      await this.#places.waitForTurn(signal)
      if (round % probeRounds === 0) await this.#probePermission(signal)
      const lastPush = await this.#transfer.readLastPush(signal)
      if (lifeOf(lastPush) !== lifeOf(position.lastPush)) return this.#startOver() // the cluster was restored
      if (lastPush !== position.lastPush) await this.#catchUp(signal)
      position.lastPush = lastPush
    }
  }

  /** Finds out by an empty write whether the user may write. Like a join, that opens the session if it may. */
  async #probePermission(signal: AbortSignal): Promise<void> {
    try {
      await this.#send(emptyUpdate, signal)
    } catch (error) {
      if (codeOf(error) === 'permission_denied') this.#setDenial(error)
      else if (appCodeOf(error) !== 'schema_outdated') throw error
    }
  }

  get #transfer(): Transfer {
    return new Transfer(this.#session, this.#schemaVersion, this.#route === 'http' ? this.#places : undefined)
  }

  async #sync(signal: AbortSignal): Promise<{ lastPush: string }> {
    const position = await this.#catchUp(signal)
    signal.throwIfAborted()
    this.#isSynced = true
    this.#report()
    this.#sender.start()
    return position
  }

  async #catchUp(signal: AbortSignal): Promise<{ lastPush: string }> {
    let wantsWrite = false
    const { updates, cursor, lastPush } = await this.#transfer.download(this.#position?.cursor, signal, terms => {
      this.#accept(terms)
      wantsWrite = terms.wantsWrite === true
    })
    signal.throwIfAborted()
    const mustReconcile = !this.#position && (this.doc.store.clients.size > 0 || !this.#outbox.isEmpty)
    if (!this.#position) this.#delivered = new Delivered()
    this.#receive(updates)
    if (mustReconcile) this.#outbox.reconcile(this.#delivered)
    if (wantsWrite && !this.#position && !this.readOnly) this.#transfer.send(emptyUpdate, signal).catch(() => {}) // the next write does as well
    return Object.assign((this.#position ??= { cursor, lastPush }), { cursor })
  }

  /** Applies updates of the session. Yjs applies with them what it has held back for lack of them, which may come from elsewhere. */
  #receive(updates: readonly Uint8Array[]): void {
    const { doc } = this
    for (const update of updates) {
      const decoded = Y.decodeUpdate(update)
      if (collides(doc, decoded.structs)) this.#collision ??= refusal(collisionCode, collisionMessage)
      this.#delivered.add(decoded)
    }
    if (this.#collision) throw this.#collision
    this.#isPureDelivery = !holdsBack(doc)
    try {
      Y.transact(doc, () => updates.forEach(update => Y.applyUpdate(doc, update)), this, false)
    } finally {
      this.#isPureDelivery = false
    }
    if (!this.readOnly || this.#outbox.isEmpty) return
    this.#outbox.confirmIfIn(this.#delivered) // another page may have saved what this one cannot send
    this.#report()
  }

  #accept({ minSchemaVersion, keepsDeleted }: Terms): void {
    if (!keepsDeleted && !this.doc.gc) {
      throw refusal(
        'versions_not_kept',
        'the Y.Doc has gc: false, but the app removes deleted content, so snapshots would turn empty: add gc: false to defineYDoc',
        true,
      )
    }
    if (minSchemaVersion <= this.#schemaVersion) return
    this.#outdate(
      refusal(
        'schema_outdated',
        `the page has the schema version ${this.#schemaVersion}, and the document needs ${minSchemaVersion}: reload the page`,
      ),
    )
  }

  /** This is for good, because the editor may have deleted from the page's document what it did not know. */
  #outdate(error: unknown): void {
    if (this.#outdated) return
    this.#outbox.failWaiters((this.#outdated = error))
    this.#report()
    this.#emit('outdated', undefined)
    this.#emit('error', error)
  }

  #setDenial(denial: unknown): void {
    const wasDenied = this.#denial !== undefined
    this.#denial = denial
    if (denial) this.#outbox.failWaiters(denial)
    this.#report()
    if (denial || !wasDenied) return
    this.#presence = undefined
    this.#showPresence()
    this.#sender.hurry()
    this.#sender.start()
  }

  /** The stored document may lack what the page has seen in it. */
  #startOver(): void {
    this.#position = undefined
    this.#isSynced = false
    this.#following?.abort()
    this.#report()
  }

  #endWith(error: unknown): void {
    this.#outbox.failWaiters((this.#end = error))
    this.disconnect()
    this.#emit('error', error)
  }

  readonly #onUpdate = (update: Uint8Array, origin: unknown, _: Y.Doc, { deleteSet }: Y.Transaction): void => {
    if (origin === this && (this.#isPureDelivery || this.#delivered.has(update))) return
    this.#outbox.add(origin === this ? this.#delivered.subtractFrom(update) : update)
    this.#hasUntriedEdit = true
    this.#report()
    if (deleteSet.clients.size > 0) this.#sender.hurry()
    this.#sender.start()
  }

  readonly #afterTransaction = (transaction: Y.Transaction): void => {
    // Yjs deletes redundant marks after a remote change. On a page that cannot write, that would be an edit that is never saved.
    if (this.readOnly) transaction._needFormattingCleanup = false
    if (this.#isSynced || transaction.origin === this || !this.#outbox.isEmpty || !holdsBack(this.doc)) return
    this.#outbox.add(emptyUpdate) // it stands for the update that the next sync may release
    this.#report()
  }

  /** A viewer's edit is tried once, since the permission may have risen unnoticed. */
  #permitSending(): AbortSignal | undefined {
    if (!this.#isSynced || this.#outdated || (this.#denial && !this.#hasUntriedEdit)) return undefined
    this.#hasUntriedEdit = false
    return this.#connection!.signal
  }

  async #send(update: Uint8Array, signal: AbortSignal): Promise<boolean> {
    const isSaved = await this.#transfer.send(update, signal)
    if (isSaved && !signal.aborted) this.#setDenial(undefined)
    return isSaved
  }

  #onFailedSend(error: unknown): void {
    const isDenied = codeOf(error) === 'permission_denied'
    if (appCodeOf(error) === collisionCode) return this.#endWith((this.#collision = error))
    if (appCodeOf(error) === 'missing_updates') return this.#startOver()
    if (appCodeOf(error) === 'schema_outdated') return this.#outdate(error)
    if (!isDenied || !this.#denial) this.#emit('error', error)
    if (isDenied) this.#setDenial(error)
  }

  readonly #showPresence = (): void => {
    if (this.#route !== 'socket' || this.#denial) return
    try {
      const state = this.awareness.getLocalState(),
        text = state ? JSON.stringify({ clientID: this.awareness.clientID, state }) : undefined
      if (text === this.#presence) return
      this.#session.setPresence(text && JSON.parse(text)) // bindings put instances of classes into the state
      this.#presence = text
    } catch (error) {
      // It must not reach the editor that has moved its cursor.
      this.#onFailedPresence(error)
    }
  }

  /** The end of the access is reported when the pushes end. */
  #onFailedPresence(error: unknown): void {
    if (!finalCodes.test(codeOf(error)) && !['too_many', 'connection_full'].includes(codeOf(error)))
      this.#emit('error', error)
  }

  /** Emits the events of the properties that have changed. */
  #report(): void {
    const reported = this.#reported
    if (reported.status !== this.status) this.#emit('status', { status: (reported.status = this.status) })
    if (reported.saved !== this.saved) {
      this.#emit('saved', (reported.saved = this.saved))
      this.#subdocs.tellParent()
      if (this.#isUnloaded && this.saved) queueMicrotask(this.destroy) // after the listeners
    }
    if (this.synced && reported.readOnly !== this.readOnly) this.#emit('readOnly', (reported.readOnly = this.readOnly))
    if (reported.synced === this.synced) return
    this.#emit('synced', (reported.synced = this.synced))
    this.#emit('sync', reported.synced)
  }

  // Listeners run later, so the provider goes on if one throws, and no listener runs inside a transaction of the document.
  #emit<Name extends keyof ProviderEvents>(
    name: Name,
    value: Name extends 'error' ? unknown : Parameters<ProviderEvents[Name]>[0],
  ): void {
    queueMicrotask(() => {
      const listeners = this.#listeners.get(name) ?? new Set<(value: any) => void>()
      if (name === 'error' && listeners.size === 0 && appCodeOf(value)) console.warn(value)
      for (const listener of listeners) queueMicrotask(() => listeners.has(listener) && listener(value))
    })
  }
}

/** Reports whether Yjs has updates that it cannot apply yet, because it lacks those that they build on. */
const holdsBack = ({ store }: Y.Doc) => store.pendingStructs !== null || store.pendingDs !== null

/** Returns the part of a position in the pushes that changes when the session is restored. */
const lifeOf = (position: string) => position.replace(/^\d+/, '')
