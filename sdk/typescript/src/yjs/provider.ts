// The page's side of a Yjs document. It does not import the client itself, so it also works with /baton.js.
import { Awareness } from 'y-protocols/awareness'
import * as Y from 'yjs'
import type { BatonError, Client, Session } from '../client.js'
import { notify } from '../client/listeners.js'
import type { AnyType } from '../client/types.js'
import { Outbox } from './outbox.js'
import { Peers } from './peers.js'
import { type Cursor, fromBase64, type Protocol, topic } from './protocol.js'
import { download, send } from './transfer.js'

export type Status = 'connecting' | 'connected' | 'disconnected'

export interface ProviderEvents {
  status(event: { status: Status }): void
  /** `sync` and `synced` are the same event: the property `synced` has changed. */
  sync(synced: boolean): void
  synced(synced: boolean): void
  saved(saved: boolean): void
  /** Usually a BatonError. The provider tries again, unless it is `disconnected` or `readOnly` now. */
  error(error: unknown): void
}

export interface ProviderOptions {
  /** The default is a new one, which `destroy` destroys. */
  awareness?: Awareness
  /** With false, the provider waits for `connect()`. */
  connect?: boolean
}

/** The session, or the page's access to it, has ended. */
const finalCodes = /^(unknown_session|session_(closed|expired)|bad_(secret|session_id)|revoked|logged_out|permission_denied|not_authorised|application_error|wrong_cluster|token_.*)$/

/** Keeps a Y.Doc equal to the document of a session whose type comes from `defineYDoc`. `T` is `typeof` that type. */
export class BatonProvider<T extends AnyType = AnyType> {
  readonly awareness: Awareness
  readonly #newSession: () => Session<any>
  readonly #ownsAwareness: boolean
  readonly #outbox: Outbox
  readonly #peers: Peers
  readonly #listeners = new Map<string, Set<(value: any) => void>>()
  readonly #reported = { status: 'disconnected' as Status, synced: false, saved: true }
  #session: Session<Protocol>
  /** Exists from `connect` to `disconnect`. */
  #connection: AbortController | undefined
  /** Aborts the present attempt to follow the document. */
  #following: AbortController | undefined
  /** What the page has read. Without it, the page reads the whole document, and finds out what that lacks. */
  #position: { cursor: Cursor | undefined; lastPush: string } | undefined
  #isSynced = false
  #isSending = false
  #presence: string | undefined
  /** Why the page cannot write; and why the session's handle is of no more use. */
  #refusal: unknown
  #end: unknown

  /**
   * `session` is the id of a session, for a client with credentials, or else a ticket. It throws a TypeError for a client with an
   * API token.
   */
  constructor(client: Client, session: string | { ticket: string }, readonly doc: Y.Doc, { awareness, connect = true }: ProviderOptions = {}) {
    this.#newSession = () => typeof session === 'string' ? client.session(session) : client.resume(session.ticket)
    this.#session = this.#newSession()
    this.#ownsAwareness = !awareness
    this.awareness = awareness ?? new Awareness(doc)
    this.#peers = new Peers(this.awareness, this)
    this.#outbox = new Outbox(doc)
    if (doc.store.clients.size > 0) this.#outbox.add(Y.encodeStateAsUpdate(doc))
    this.#reported.saved = this.saved
    doc.on('update', this.#onUpdate)
    doc.on('destroy', this.destroy)
    this.awareness.on('update', this.#showPresence)
    if (connect) this.connect()
  }

  // Vue wraps untagged objects in proxies, which have no private fields.
  get [Symbol.toStringTag](): string { return 'BatonProvider' }

  /** The handle for the application's own calls. Leave its `onstate`, its `onerror` and its presence to the provider. */
  get session(): Session<T> { return this.#session as Session<any> }

  get status(): Status { return !this.#connection ? 'disconnected' : this.#isSynced && this.#session.state.is !== 'away' ? 'connected' : 'connecting' }

  /** The page has loaded the document, and follows its changes. */
  get synced(): boolean { return this.#isSynced }

  /** All changes of the page's document are committed. */
  get saved(): boolean { return this.#outbox.isEmpty }

  /** The page has only the permission `listen`. It is known once `synced` is true. */
  get readOnly(): boolean { return this.#refusal !== undefined }

  /**
   * Resolves when all changes up to now are committed, however long the page is offline. It rejects if the page may not write,
   * if its access ends, or at `destroy`.
   */
  async whenSaved(): Promise<void> {
    if (!this.saved && (this.#end ?? this.#refusal)) throw this.#end ?? this.#refusal
    await this.#outbox.wait()
  }

  /** Returns the user of another tab in `awareness`, as the node has verified it. It is empty for an anonymous tab. */
  identityOf(clientID: number): string | undefined { return this.#peers.identityOf(clientID) }

  on<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void {
    this.#listeners.set(name, (this.#listeners.get(name) ?? new Set()).add(listener))
  }

  off<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void { this.#listeners.get(name)?.delete(listener) }

  once<Name extends keyof ProviderEvents>(name: Name, listener: ProviderEvents[Name]): void {
    const first = (value: any) => {
      this.off(name, first)
      listener(value as never)
    }
    this.on(name, first)
  }

  /** Connects. After the end of the session or the access it uses a new handle, which may open the id again with this document. */
  connect(): void {
    if (this.#connection) return
    if (this.#end) [this.#session, this.#position] = [this.#newSession(), undefined]
    this.#end = this.#refusal = undefined
    this.#session.onPresence(() => {})() // throws unless the handle is a page's
    this.#session.onstate = () => this.#report()
    this.#session.onerror = error => this.#onFailedPresence(error)
    this.#connection = new AbortController()
    void this.#stayConnected(this.#connection.signal)
    this.#report()
  }

  /** Leaves the session. The document stays editable, and `connect` merges its changes. */
  disconnect(): void {
    if (!this.#connection) return
    this.#connection.abort()
    this.#following?.abort()
    this.#connection = this.#presence = undefined
    this.#isSynced = false
    void this.#session.detach()
    this.#peers.show([])
    this.#report()
  }

  /** Ends the provider for good. Await `whenSaved` first, or else the latest changes may be lost. */
  readonly destroy = (): void => {
    this.disconnect()
    this.#outbox.failWaiters(this.#end = new Error('the provider was destroyed before the changes were saved'))
    this.doc.off('update', this.#onUpdate)
    this.doc.off('destroy', this.destroy)
    this.awareness.off('update', this.#showPresence)
    if (this.#ownsAwareness) this.awareness.destroy()
    this.#listeners.clear()
  }

  async #stayConnected(connection: AbortSignal): Promise<void> {
    for (let failures = 0; !connection.aborted;) {
      const { signal } = this.#following = new AbortController()
      try {
        await this.#follow(signal)
      } catch (error) {
        if (signal.aborted) continue
        failures = this.#isSynced ? 0 : failures + 1
        this.#isSynced = false
        if (finalCodes.test(codeOf(error)) && !(error as BatonError).retryable) this.#endWith(error)
        else this.#emit('error', error)
        this.#report()
        await pause(failures, connection)
      }
    }
  }

  /** Loads the document and applies its pushes, until the signal aborts. */
  async #follow(signal: AbortSignal): Promise<void> {
    await this.#join(signal)
    const stop = this.#session.onPresence(others => signal.aborted || this.#peers.show(others))
    try {
      const position = await this.#catchUp(signal)
      signal.throwIfAborted()
      this.#isSynced = true
      this.#report()
      void this.#sendAll()
      for await (const event of this.#session.pushes({ after: position.lastPush, signal })) {
        if (event.type === 'gap' && event.missed === 0) return this.#startOver() // the cluster was restored
        if (event.type === 'push' && event.topic !== topic) continue
        if (event.type === 'push' && event.value) Y.applyUpdate(this.doc, fromBase64(event.value), this)
        else await this.#catchUp(signal)
        position.lastPush = event.id
      }
      if (!signal.aborted) this.#endWith(Object.assign(new Error('the session was closed'), { code: 'session_closed' }))
    } finally {
      stop()
    }
  }

  /** Makes the page a member, which keeps the document in the app's memory. */
  async #join(signal: AbortSignal): Promise<void> {
    try {
      await this.#session.attach({ signal })
      this.#refusal = this.#presence = undefined
      this.#showPresence()
    } catch (error) {
      if (codeOf(error) === 'permission_denied') this.#outbox.failWaiters(this.#refusal = error)
      else if (codeOf(error) !== 'too_many') throw error // without a place, calls go over HTTP
    }
  }

  async #catchUp(signal: AbortSignal): Promise<{ lastPush: string }> {
    const { updates, cursor, lastPush } = await download(this.#session, this.#position?.cursor, signal)
    signal.throwIfAborted()
    Y.transact(this.doc, () => updates.forEach(update => Y.applyUpdate(this.doc, update)), this, false)
    if (!this.#position) this.#outbox.reconcile(updates)
    return Object.assign(this.#position ??= { cursor, lastPush }, { cursor })
  }

  /** The stored document may lack what the page has seen in it. */
  #startOver(): void {
    this.#position = undefined
    this.#isSynced = false
    this.#following?.abort()
    this.#report()
  }

  #endWith(error: unknown): void {
    this.#outbox.failWaiters(this.#end = error)
    this.disconnect()
    this.#emit('error', error)
  }

  readonly #onUpdate = (update: Uint8Array, origin: unknown): void => {
    if (origin === this) return
    this.#outbox.add(update)
    this.#report()
    void this.#sendAll()
  }

  /** Sends one update at a time. What is typed meanwhile shares the next. */
  async #sendAll(): Promise<void> {
    if (this.#isSending) return
    this.#isSending = true
    for (let failures = 0; this.#isSynced && !this.readOnly && !this.saved;) {
      const { update, number } = this.#outbox.peek(), { signal } = this.#connection!
      if (await send(this.#session, update, signal).catch(error => this.#onFailedSend(error))) {
        failures = 0
        this.#outbox.confirm(number)
        this.#report()
      } else {
        await pause(failures++, signal)
        this.#outbox.condense()
      }
    }
    this.#isSending = false
  }

  #onFailedSend(error: unknown): void {
    if ((error as BatonError)?.appCode === 'missing_updates') return this.#startOver()
    if (codeOf(error) === 'permission_denied') this.#outbox.failWaiters(this.#refusal = error)
    this.#emit('error', error)
  }

  readonly #showPresence = (): void => {
    if (!this.#connection || this.readOnly) return
    try {
      const state = this.awareness.getLocalState(), text = state ? JSON.stringify({ clientID: this.awareness.clientID, state }) : undefined
      if (text === this.#presence) return
      this.#session.setPresence(text && JSON.parse(text)) // bindings put instances of classes into the state
      this.#presence = text
    } catch (error) { // It must not reach the editor that has moved its cursor.
      this.#onFailedPresence(error)
    }
  }

  /** The end of the access is reported when the pushes end. */
  #onFailedPresence(error: unknown): void {
    if (!finalCodes.test(codeOf(error)) && codeOf(error) !== 'too_many') this.#emit('error', error)
  }

  /** Emits the events of the properties that have changed. */
  #report(): void {
    const reported = this.#reported
    if (reported.status !== this.status) this.#emit('status', { status: reported.status = this.status })
    if (reported.saved !== this.saved) this.#emit('saved', reported.saved = this.saved)
    if (reported.synced === this.synced) return
    this.#emit('synced', reported.synced = this.synced)
    this.#emit('sync', reported.synced)
  }

  // Listeners run later, so the provider goes on if one throws, and no listener runs inside a transaction of the document.
  #emit<Name extends keyof ProviderEvents>(name: Name, value: Parameters<ProviderEvents[Name]>[0]): void {
    queueMicrotask(() => notify(this.#listeners.get(name) ?? new Set<(value: any) => void>(), listener => listener(value)))
  }
}

const codeOf = (error: unknown) => String((error as BatonError | undefined)?.code)

/** Waits for 0.1 to 10 seconds, longer after each failure, or until the signal aborts. */
function pause(failures: number, signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    const end = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimeout(end, signal.aborted ? 0 : Math.min(200 * 2 ** failures, 10_000) * (1 + Math.random()) / 2)
    signal.addEventListener('abort', end)
  })
}
