import { type Access, Attachment } from './attachment.js'
import type { Caller } from './caller.js'
import { BatonError, errorOf } from './errors.js'
import type { Fields, Frame } from './frames.js'
import { after, now } from './time.js'
import { decodeReply } from './values.js'

/** The tab that has sent a signal, as the node has authenticated it. `id` is that of its member. */
export interface Sender { readonly id: string; readonly identity: string; readonly tab: string }

/** The latest value of another tab. */
export interface Presence<Value = any> extends Sender { readonly value: Value }

/** Gets each signal or, with an empty name, the presence of all other tabs after each change. */
export type Listener = (name: string, value: any, from?: Sender) => void

/** Receives signals and presence as a listener, on a channel of its own. So they wait for no reply and no push. */
export class SignalReceiver extends Attachment {
  readonly listeners = new Set<Listener>()
  readonly #others = new Map<string, Presence>()

  /** `knownEpoch` returns the highest epoch that the handle has seen elsewhere. */
  constructor(access: Access, private readonly knownEpoch: () => number) { super(access) }

  isWaiting(): boolean { return !this.outlet }

  get others(): Presence[] { return [...this.#others.values()] }

  protected role(): Fields<'attach'> { return { guest: true, listen: true } }

  protected resume(): void { this.outlet?.send('signalsWanted', {}) }

  protected receive(frame: Frame): void {
    if (frame.kind !== 'signals') return
    if (frame.mark) this.outlet?.send('signalsWanted', frame)
    if (frame.epoch < this.knownEpoch()) return
    let changed = frame.allPresence
    if (changed) this.#others.clear()
    for (const { name, payload, tab, identity } of frame.signals) {
      const from = { id: identity.replace(/^~/, '~~') || tab, identity, tab }, value = decodeReply(payload)
      if (name) this.emit(name, value, tab ? from : undefined)
      else if (payload.length > 0) this.#others.set(tab, { ...from, value })
      else this.#others.delete(tab)
      changed ||= !name
    }
    if (changed) this.emit('', this.others)
  }

  emit(name: string, value: unknown, from?: Sender): void {
    // The client goes on if a listener throws.
    queueMicrotask(() => this.listeners.forEach(listener => listener(name, value, from)))
  }

  protected acknowledge(): void {}
  protected restart(): void {}
  protected ended(): void { this.emit('', []) }
}

/** So many signals leave in a period. Of the others, and of those that find no owner, the newest of each name waits. */
const periodMs = 20, perPeriod = 16

/** Sends each signal once or never, over the attachment of a member. A presence is a signal with an empty name. */
export class SignalSender {
  readonly #unsent = new Map<string, Uint8Array>()
  #presence: Uint8Array | undefined
  #left = perPeriod
  #isTiming = false
  #refusal: { name?: string; error: unknown; until: number } | undefined
  #member: Caller | undefined

  /** `member` returns the attachment, which it begins if necessary. */
  send(name: string, payload: Uint8Array, member: () => Caller): void {
    const refusal = this.#refusal
    if (refusal && (refusal.name ?? name) === name) {
      if (now() > refusal.until) this.#refusal = undefined
      throw refusal.error
    }
    if (payload.length > 4096) throw new BatonError('value_too_large', 'a signal or a presence has at most 4096 bytes')
    if (!name) this.#presence = payload
    this.#unsent.set(name, payload)
    this.#member = member()
    this.#flush()
  }

  /** Is called after each change of the state of an attachment. */
  follow(member: Attachment, isGuest: boolean): void {
    const { state } = member
    if (isGuest && state.is === 'live') this.#refusal = undefined // the user's permission may have changed
    if (member !== this.#member) return
    if (state.is === 'ended') this.#refuse(state.error)
    if (state.is === 'live' && this.#presence) this.#unsent.set('', this.#presence)
    if (state.is === 'live') return this.#flush()
    if (state.is === 'away') return
    this.#presence = undefined
    this.#unsent.clear()
  }

  /** Handles a frame on the member's attachment, which has the node's refusal of a signal. */
  receive({ signals: [refused] }: Frame<'signals'>): void {
    if (refused?.code) this.#refuse(errorOf(refused), refused.name)
  }

  /** The next send fails, and so do all within a second. */
  #refuse(error: unknown, name?: string): void { this.#refusal = { name, error, until: now() + 1000 } }

  #flush(): void {
    const channel = this.#member!.unfrozen
    for (const [name, payload] of this.#unsent) {
      if (!channel || this.#left-- <= 0) break
      this.#unsent.delete(name)
      channel.send('signal', { name, payload })
    }
    if (this.#isTiming || this.#member!.state.is !== 'live') return
    this.#isTiming = true
    after(periodMs, () => {
      this.#isTiming = false
      this.#left = perPeriod
      if (this.#unsent.size > 0) this.#flush()
    })
  }
}
