import { type Access, Attachment } from './attachment.js'
import { noBytes } from './bytes.js'
import { BatonError } from './errors.js'
import type { Fields, Frame } from './frames.js'
import type { Listeners } from './listeners.js'
import { after } from './time.js'
import { decodeReply } from './values.js'

/** The tab that has sent a signal, as the node has authenticated it. `id` is that of its member. */
export interface Sender {
  readonly id: string
  readonly identity: string
  readonly tab: string
}

/** The latest value of another tab. */
export interface Presence<Value = any> extends Sender {
  readonly value: Value
}

/** Gets each signal or, with an empty name, the presence of all other tabs after each change. */
export type Listener = (name: string, value: any, from?: Sender) => void

/** Receives signals and presence as a listener, on a channel of its own. So they wait for no reply and no push. */
export class SignalReceiver extends Attachment {
  readonly #others = new Map<string, Presence>()
  /** Releases the calls that wait for this listener. A node confirms with a first frame that it sends signals. */
  readonly #started: () => void

  /** `knownEpoch` returns the highest epoch that the handle has seen elsewhere. */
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

/** So many signals leave in a period. Of the others, and of those that find no owner, the newest of each name waits. */
const periodMs = 20,
  perPeriod = 16

/** Sends each signal once or never, over the attachment of a member. A presence is a signal with an empty name. */
export class SignalSender {
  readonly #unsent = new Map<string, Uint8Array>()
  #presence: Uint8Array | undefined
  #left = perPeriod
  #isTiming = false

  /** `member` returns the page's present attachment as a member. While `isHeld`, nothing leaves. */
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

  /** The others learn of it at the next flush, unless there is a new presence by then. */
  clearPresence(): void {
    if (this.#presence) this.#unsent.set('', noBytes)
    this.#presence = undefined
  }

  /** Tells a new attachment what the former knew. */
  restorePresence(): void {
    if (this.#presence) this.#unsent.set('', this.#presence)
    this.flush()
  }

  /** Reports whether there was anything to drop. */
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
