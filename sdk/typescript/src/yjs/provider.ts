// Syncs a Y.Doc in the browser with a Baton session. This module imports only types from the Baton client, so it also
// works with the copy of the client that a node serves at /baton.js.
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
  /**
   * Is emitted when this client's `schemaVersion` turns out to be lower than the document requires, so that the client
   * can no longer write. Ask the user to reload.
   */
  outdated(): void
  /**
   * Reports an error, usually a BatonError. The provider retries, unless it is now `disconnected` or `readOnly`. It
   * becomes `disconnected` if the session or the user's access ends, or if `onJoin` refuses it, and stays so until you
   * call `connect()`. The `appCode` may be:
   *
   * - `document_full`: the edit is saved once its author has undone it, or somebody has deleted enough.
   * - `invalid_update`: Yjs cannot read the update, or it is nested too deeply.
   * - `update_too_slow`: checking or applying the update took over a second, plus 0.4 s for each MiB. The app stops it,
   *   and that user's edits wait for 30 seconds.
   * - `schema_outdated`: the provider is `outdated`, and sends no more until the page is reloaded.
   * - `subdocument_not_stored`: a subdocument has content, and no provider.
   * - `client_id_collision`: two Y.Docs have made different edits under one `clientID`, so never set that yourself. The
   *   provider disconnects, and is never `saved` again: copy what is unsaved, and start with a new Y.Doc.
   * - `versions_not_kept`: the Y.Doc has `gc: false`. The provider does not sync until the app has that option too.
   */
  error(error: Error & { code?: string; appCode?: string | undefined }): void
}

export interface ProviderOptions {
  /** The Awareness to use. By default the provider creates one, and destroys it in `destroy`. */
  awareness?: Awareness
  /**
   * If true, the provider creates the session if none has this id, even if one was deleted earlier. If the session ends
   * or the user loses access while this provider is in use, reconnecting does not create the session again.
   */
  open?: boolean
  /** Whether the constructor connects at once. The default is true. With false, call `connect()` yourself. */
  connect?: boolean
  /**
   * The version of the editor's schema: a whole number, by default 0. The client may write unless the app's
   * `minSchemaVersion` is higher.
   */
  schemaVersion?: number
}

/** Matches the error codes that mean that the session, or the page's access to it, has ended. */
const finalCodes =
  /^(unknown_session|session_(closed|expired)|bad_(secret|session_id)|revoked|logged_out|permission_denied|not_authorised|application_error|wrong_cluster|token_.*)$/
const isFinal = (error: unknown) => finalCodes.test(codeOf(error)) && !(error as BatonError).retryable

/**
 * If the client's WebSocket cannot carry another document, the provider polls over HTTP instead, every `pollMs`
 * milliseconds. Every `probeRounds` polls, it also checks whether the user may write.
 */
const pollMs = 1000,
  probeRounds = 10
/**
 * How long the provider polls over HTTP before it tries the WebSocket again, after a node has refused to add the
 * session to that connection because of a limit.
 */
const noPlaceMs = 60_000

const emptyUpdate = new Uint8Array(2)

/**
 * Keeps a Y.Doc in sync with the document of a session. `T` is `typeof` the session type that `defineYDoc` returned.
 */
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
  /** Created by `connect`, and aborted by `disconnect`. Undefined while the provider is disconnected. */
  #connection: AbortController | undefined
  /**
   * Aborts the current attempt to load the document and receive its changes. Unless the provider is disconnected, a new
   * attempt follows.
   */
  #following: AbortController | undefined
  /**
   * How far the page has read the stored document and its pushes. If undefined, the next sync reads the whole document,
   * and works out which local changes the session lacks.
   */
  #position: { cursor: Cursor | undefined; lastPush: string } | undefined
  #delivered = new Delivered()
  /** True while the running Yjs transaction applies only updates from the session, which need not be sent back. */
  #isPureDelivery = false
  /**
   * Holds an error once the page and the session turn out to have different edits under the same Yjs client id and
   * clock. This Y.Doc can then never be saved.
   */
  #collision: unknown
  #isSynced = false
  /** How changes arrive: `socket` while the provider uses the WebSocket, and `http` while it polls. */
  #route: 'socket' | 'http' | undefined
  #isDestroyed = false
  /**
   * True if the document is a subdocument that was unloaded with unsaved changes. The provider destroys itself once
   * they are saved.
   */
  #isUnloaded = false
  #hasUntriedEdit = false
  #presence: string | undefined
  /**
   * The errors that prevent writing. `#denial`: the user lacks the permission. `#outdated`: the page's schema is too
   * old. `#end`: the session, the access or the provider has ended.
   */
  #denial: unknown
  #outdated: unknown
  #end: unknown

  /**
   * Creates a provider that syncs `doc` with a session. `session` is either the session's id, if `client` has a user's
   * credentials, or a ticket: a string from your back end that grants access to that one session. Throws a TypeError if
   * `client` uses an API token, which is meant for back ends.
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

  // The tag keeps Vue from wrapping the provider in a proxy, through which private fields cannot be read.
  get [Symbol.toStringTag](): string {
    return 'BatonProvider'
  }

  /**
   * The session's handle, for the application's own calls. Do not set its `onerror` or its presence: the provider uses
   * both.
   */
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

  /** Whether the client has loaded the document, and is receiving its changes. */
  get synced(): boolean {
    return this.#isSynced
  }

  /** Whether all local changes to the document and its subdocuments are committed. */
  get saved(): boolean {
    return !this.#collision && this.#outbox.isEmpty && this.#subdocs.areSaved
  }

  /**
   * Whether the client may not write, because the user has only the read permission `listen`, or the client's
   * `schemaVersion` is too old. Only meaningful once `synced` is true.
   */
  get readOnly(): boolean {
    return (this.#outdated ?? this.#denial) !== undefined
  }

  /**
   * Whether the client's `schemaVersion` is lower than the document allows. The client then still receives changes, but
   * cannot write.
   */
  get outdated(): boolean {
    return this.#outdated !== undefined
  }

  /**
   * Resolves when all local changes made so far are committed, however long the client is offline. Rejects if they
   * cannot be saved: the client is read-only, the user loses access, the provider is destroyed, or a changed
   * subdocument has no provider of its own.
   */
  async whenSaved(): Promise<void> {
    if (this.#collision) throw this.#collision
    const obstacle = this.#end ?? this.#outdated ?? this.#denial
    if (obstacle && !this.#outbox.isEmpty) throw obstacle
    await Promise.all([this.#outbox.wait(), this.#subdocs.whenSaved()])
  }

  /**
   * Returns the server-verified user identity of the tab whose state `awareness` holds under `clientID`. Returns '' if
   * that tab is anonymous, and undefined if no other tab has this client id.
   */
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

  /**
   * Starts syncing the document, unless the provider is already connected. It can also be called to try again after the
   * session has ended or the user has lost access, but then never creates a missing session, even with the option
   * `open`.
   */
  connect(): void {
    if (this.#isDestroyed) throw new TypeError('the provider was destroyed: create another')
    if (this.#connection) return
    if (this.#end) [this.#session, this.#position] = [this.#newSession(false), undefined]
    this.#end = this.#denial = undefined
    // Fail early: `onPresence` throws if the client is a back end's, and not a page's.
    if (this.#places.hasFree) this.#session.onPresence(() => {})()
    this.#session.onerror = error => this.#onFailedPresence(error)
    this.#connection = new AbortController()
    this.#connection.signal.addEventListener(
      'abort',
      this.#session.watch(() => this.#report()),
    )
    void this.#stayConnected(this.#connection.signal)
    this.#report()
  }

  /** Stops syncing. The document stays editable, and the next `connect` sends the edits made meanwhile. */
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

  /**
   * Shuts the provider down permanently. Unless it is disconnected, it goes on sending unsaved changes while the page is
   * open and its user is logged in. If they are refused, it gives up with a warning in the console. The provider of an
   * unloaded subdocument goes on until its changes are saved, or its parent's provider is destroyed.
   */
  readonly destroy = (): void => {
    if (this.#isDestroyed) return
    this.#isDestroyed = true
    const hasEdits = !this.#outbox.isEmpty && (this.#position !== undefined || this.#hasUntriedEdit)
    if (this.#connection && hasEdits && !this.readOnly) void this.#sendLast()
    this.disconnect()
    this.#subdocs.destroy()
    this.#outbox.failWaiters((this.#end = new Error('the provider was destroyed before the changes were saved')))
    this.doc.off('update', this.#onUpdate)
    // An edit after `destroy` is not sent, so it must still make `saved` false.
    this.doc.once('update', this.#onUpdate)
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

  /**
   * Sends the unsaved changes of a destroyed provider until they are saved or refused. It uses HTTP, because the provider
   * is giving up its use of the WebSocket. The session's handle belongs to one login, and ends with it.
   */
  async #sendLast(): Promise<void> {
    const { update, number } = this.#outbox.peek()
    const transfer = new Transfer(this.#session, this.#schemaVersion, this.#places)
    const send = () =>
      transfer
        .send(update, new AbortController().signal)
        .catch(error => (isFinal(error) ? Promise.reject(error) : false))
    try {
      for (let failures = 0; !(await send()); failures++) await pause(backoffMs(failures))
      this.#outbox.confirm(number)
      this.#report()
    } catch (error) {
      console.warn('the last edits of a destroyed BatonProvider were not saved:', error)
    }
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
        if (isFinal(error)) this.#endWith(error)
        else this.#emit('error', error)
        this.#report()
        await pause(backoffMs(failures), connection)
      }
    }
  }

  /**
   * Loads the document and applies incoming changes, over the WebSocket if that can carry another document, and
   * otherwise by HTTP polling. Ends when the signal aborts or the sync must restart, for example to switch from polling
   * to the WebSocket.
   */
  async #follow(signal: AbortSignal): Promise<void> {
    const release = this.#places.take()
    if (!release) return this.#poll(signal, 0)
    let leave
    try {
      // Ask to join the session, without waiting for the outcome. A read-only user cannot join, but the request stays
      // active, and succeeds as soon as the user gains the permission to write.
      leave = await this.#session.join({ signal, wait: false })
      if (await this.#attach(signal)) return await this.#listen(signal)
    } finally {
      void leave?.()
      release()
    }
    await this.#poll(signal, noPlaceMs)
  }

  /**
   * Joins the session as a member, which keeps the document in the app's memory. Resolves to false if a limit or quota
   * keeps the node from adding the session to the client's WebSocket.
   */
  async #attach(signal: AbortSignal): Promise<boolean> {
    let denial
    try {
      const leave = await this.#session.join({ signal })
      // This second join only served to learn the outcome, so release it. `#follow` holds another join, which keeps the
      // page a member of the session.
      void leave()
    } catch (error) {
      if (['connection_full', 'quota_exceeded'].includes(codeOf(error))) return false
      // Two refusals of the join are not fatal. `permission_denied` makes the page read-only. `too_many` means that the
      // session has reached its limit of members, and the page's writes then go over HTTP.
      if (codeOf(error) === 'permission_denied') denial = error
      else if (codeOf(error) !== 'too_many') throw error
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
   * Polls for changes over HTTP, for at least `minMs` and until the client's WebSocket can carry another document.
   * Server-sent events are no alternative: a stream for each document would use up the six connections that a browser
   * has to a host over HTTP/1.1, and block all other requests.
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

  /**
   * Sends an empty update to learn whether the user may write. Like a join, this creates the session if the option
   * `open` is set.
   */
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
    // `wantsWrite` means that the session's background work is overdue, as when a restore has dropped its alarms. Any
    // write sets them again, so send an empty update. A failure is ignored, because the next edit has the same effect.
    if (wantsWrite && !this.#position && !this.readOnly) this.#transfer.send(emptyUpdate, signal).catch(() => {})
    return Object.assign((this.#position ??= { cursor, lastPush }), { cursor })
  }

  /**
   * Applies updates from the session to the document. This can also make Yjs apply updates from another source, such as
   * local storage, that were waiting for these. Such updates must still be sent to the session.
   */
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

  /**
   * Makes the page read-only because its `schemaVersion` is too old, and emits `error`. This is permanent, because the
   * old editor may have deleted content that it does not understand, and those deletions must never be saved.
   */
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

  /** Restarts the sync from the beginning, because the stored document may have lost changes, as after a restore. */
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
    // After a remote change, Yjs deletes redundant formatting marks. Turn that off on a read-only page, where such an
    // edit could never be saved.
    if (this.readOnly) transaction._needFormattingCleanup = false
    if (this.#isSynced || transaction.origin === this || !this.#outbox.isEmpty || !holdsBack(this.doc)) return
    // Yjs holds an update that it cannot apply until the next sync delivers its dependencies. That update may be
    // unsaved, so queue an empty one to keep `saved` false until then.
    this.#outbox.add(emptyUpdate)
    this.#report()
  }

  /**
   * Returns the abort signal for sending the unsaved changes, or undefined if the page must not send now. Each edit of
   * a read-only user is tried once, because the user may have gained the permission to write.
   */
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
      // Pass plain JSON, because editor bindings put class instances into the awareness state.
      this.#session.setPresence(text && JSON.parse(text))
      this.#presence = text
    } catch (error) {
      // Do not throw into the editor's code that changed the awareness state.
      this.#onFailedPresence(error)
    }
  }

  /**
   * Emits `error` for a failure to publish this tab's awareness state. Two kinds of failure are skipped: a full session
   * or connection, which does not stop the sync, and the end of the session or of the user's access, which
   * `#stayConnected` reports.
   */
  #onFailedPresence(error: unknown): void {
    if (!finalCodes.test(codeOf(error)) && !['too_many', 'connection_full'].includes(codeOf(error)))
      this.#emit('error', error)
  }

  /** Emits an event for each of `status`, `saved`, `readOnly` and `synced` whose value has changed since it was last emitted. */
  #report(): void {
    const reported = this.#reported
    if (reported.status !== this.status) this.#emit('status', { status: (reported.status = this.status) })
    if (reported.saved !== this.saved) {
      this.#emit('saved', (reported.saved = this.saved))
      this.#subdocs.tellParent()
      // The provider of an unloaded subdocument lives on only until its changes are saved. Destroy it in a microtask,
      // after the event `saved` has been queued.
      if (this.#isUnloaded && this.saved) queueMicrotask(this.destroy)
    }
    if (this.synced && reported.readOnly !== this.readOnly) this.#emit('readOnly', (reported.readOnly = this.readOnly))
    if (reported.synced === this.synced) return
    this.#emit('synced', (reported.synced = this.synced))
    this.#emit('sync', reported.synced)
  }

  // Emits an event. Each listener runs in a microtask of its own, so the provider goes on if one throws, and no
  // listener runs inside a transaction of the document.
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

/**
 * Strips the leading sequence number from the push id `position`. The rest of the id changes when the session is
 * restored from a backup, so comparing it detects a restore.
 */
const lifeOf = (position: string) => position.replace(/^\d+/, '')
