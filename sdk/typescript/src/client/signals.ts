import { type Access, Attachment } from './attachment.js'
import { noBytes } from './bytes.js'
import { BatonError } from './errors.js'
import type { Fields, Frame } from './frames.js'
import type { Listeners } from './listeners.js'
import { after } from './time.js'
import { decodeReply } from './values.js'

/**
 * The tab that has sent a signal, as authenticated by the node. `id` is the id of the session member to which the tab
 * belongs.
 */
export interface Sender {
  readonly id: string
  readonly identity: string
  readonly tab: string
}

/** The value that another tab has last passed to `setPresence`. */
export interface Presence<Value = any> extends Sender {
  readonly value: Value
}

/**
 * A callback that gets each signal's name, value and sender. For a change of presence, `name` is '', and `value` lists
 * the presence values of all other tabs.
 */
export type Listener = (name: string, value: any, from?: Sender) => void

/**
 * A connection to a session that receives signals and presence. It has its own channel, so that signals never queue
 * behind replies or pushes.
 */
export class SignalReceiver extends Attachment {
  readonly #others = new Map<string, Presence>()
  /**
   * Releases the calls that are held back until this receiver is connected, so that it misses none of their signals.
   * Called when the first Signals frame arrives, or the receiver ends.
   */
  readonly #started: () => void

  /**
   * `knownEpoch` returns the session's latest epoch that the handle's calls have seen. The epoch rises whenever another
   * node takes over the session, so signals with a lower one are stale, and are dropped.
   */
  constructor(
    access: Access,
    private readonly listeners: Listeners,
    private readonly knownEpoch: () => number,
  ) {
    super(access)
    this.#started = access.starts.add(access.id)
  }

  isWaiting(): boolean {
    return !this.outlet
  }

  get others(): Presence[] {
    return [...this.#others.values()]
  }

  protected role(): Fields<'attach'> {
    return { guest: true, listen: true }
  }

  protected resume(): void {
    this.outlet?.send('signalsWanted', {})
  }

  protected receive(frame: Frame): void {
    if (frame.kind !== 'signals') return
    this.#started()
    if (frame.mark) this.outlet?.send('signalsWanted', frame)
    if (frame.epoch < this.knownEpoch()) return
    let changed = frame.allPresence
    if (changed) this.#others.clear()
    for (const { name, payload, tab, identity } of frame.signals) {
      const from = { id: identity.replace(/^~/, '~~') || tab, identity, tab },
        value = decodeReply(payload)
      if (name) this.listeners.emit(name, value, tab ? from : undefined)
      else if (payload.length > 0) this.#others.set(tab, { ...from, value })
      else this.#others.delete(tab)
      changed ||= !name
    }
    if (changed) this.listeners.emit('', this.others)
  }

  protected acknowledge(): void {}
  protected restart(): void {}

  protected ended(): void {
    this.#started()
  }
}

/**
 * At most `perPeriod` signals are sent in `periodMs`. Above that rate, or while the session's node is unreachable, only
 * the newest signal of each name is kept for later.
 */
const periodMs = 20,
  perPeriod = 16

/**
 * Sends a client's signals to its session, each at most once and at a limited rate. A presence value is sent as a
 * signal with the name ''.
 */
export class SignalSender {
  readonly #unsent = new Map<string, Uint8Array>()
  #presence: Uint8Array | undefined
  #left = perPeriod
  #isTiming = false

  /**
   * `member` returns the connection over which signals are sent, or undefined if the client has not joined the session.
   * Signals stay queued while `isHeld` returns true.
   */
  constructor(
    private readonly member: () => Attachment | undefined,
    private readonly isHeld: () => boolean,
  ) {}

  send(name: string, payload: Uint8Array): void {
    if (payload.length > 4096) throw new BatonError('value_too_large', 'a signal or a presence has at most 4096 bytes')
    if (!name) this.#presence = payload
    this.#unsent.set(name, payload)
    this.flush()
  }

  /**
   * Removes the page's presence. The next `flush` tells the other clients, unless a new presence is set before that.
   */
  clearPresence(): void {
    if (this.#presence) this.#unsent.set('', noBytes)
    this.#presence = undefined
  }

  /** Sends the page's presence again, after the page has attached or reconnected. */
  restorePresence(): void {
    if (this.#presence) this.#unsent.set('', this.#presence)
    this.flush()
  }

  /** Drops the signals that have not been sent, and reports whether there were any. */
  dropUnsent(): boolean {
    const hadUnsent = this.#unsent.size > 0
    this.#unsent.clear()
    return hadUnsent
  }

  flush(): void {
    const member = this.member()
    if (member?.state.is !== 'live' || this.#unsent.size === 0) return
    const channel = this.isHeld() ? undefined : member.unfrozen
    for (const [name, payload] of this.#unsent) {
      if (!channel || this.#left-- <= 0) break
      this.#unsent.delete(name)
      channel.send('signal', { name, payload })
    }
    if (this.#isTiming) return
    this.#isTiming = true
    after(periodMs, () => {
      this.#isTiming = false
      this.#left = perPeriod
      this.flush()
    })
  }
}
