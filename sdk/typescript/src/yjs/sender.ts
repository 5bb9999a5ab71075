import { appCodeOf } from './errors.js'
import type { Outbox } from './outbox.js'
import { backoffMs, pause } from './pause.js'

/** The error codes with which the app refuses an update because of its content. */
const refusalCodes = ['document_full', 'invalid_update', 'update_too_slow']

/**
 * The delay before a refused update is sent again is its size divided by one of these rates, because each attempt
 * writes the whole update to the Raft log. The faster rate applies once the user has deleted something, which may make
 * the update acceptable.
 */
const retryBytesPerMs = 128,
  hurriedBytesPerMs = 2048

export interface SenderOwner {
  /** Returns the abort signal for one attempt to send, or undefined if the page must not send now. */
  permit(): AbortSignal | undefined
  /** Sends an update to the session. Resolves to true if it was saved, and to false if it must be sent again later. */
  send(update: Uint8Array, signal: AbortSignal): Promise<boolean>
  saved(): void
  failed(error: unknown): void
}

/**
 * Sends the changes in an outbox, one update at a time. Edits made while an update is in flight are merged into the
 * next.
 */
export class Sender {
  #isRunning = false
  #hurry = new AbortController()

  constructor(
    private readonly outbox: Outbox,
    private readonly owner: SenderOwner,
  ) {}

  start(): void {
    if (!this.#isRunning) void this.#run()
  }

  /** Shortens the delay before the next retry. Call it when the cause of the failure may be gone. */
  hurry(): void {
    this.#hurry.abort()
  }

  async #run(): Promise<void> {
    const { outbox, owner } = this
    this.#isRunning = true
    for (let failures = 0, signal; !outbox.isEmpty && (signal = owner.permit());) {
      const { update, number } = outbox.peek()
      let appCode: string | undefined
      if (this.#hurry.signal.aborted) this.#hurry = new AbortController()
      const isSaved = await owner.send(update, signal).catch(error => {
        appCode = appCodeOf(error)
        owner.failed(error)
      })
      if (isSaved) {
        failures = 0
        outbox.confirm(number)
        owner.saved()
      } else if (refusalCodes.includes(appCode!)) {
        await this.#recover(appCode!, update.length, backoffMs(failures++), signal)
      } else {
        await pause(backoffMs(0), signal)
        await pause(failures++ && backoffMs(failures), signal, this.#hurry.signal)
        outbox.condense()
      }
    }
    this.#isRunning = false
  }

  /**
   * Waits before the retry of a refused update, and re-encodes the update without what the user has deleted or undone
   * meanwhile. `appCode` is the reason for the refusal, and `refusedBytes` is the update's size. `minMs` is the
   * shortest wait while the update is unchanged.
   */
  async #recover(appCode: string, refusedBytes: number, minMs: number, signal: AbortSignal): Promise<void> {
    const condense = () => {
      this.outbox.condense(true)
      return this.outbox.isEmpty ? 0 : this.outbox.peek().update.length
    }
    const waitMs = appCode === 'invalid_update' ? Infinity : Math.max(minMs, refusedBytes / retryBytesPerMs)
    if (condense() >= refusedBytes) await pause(waitMs, signal, this.#hurry.signal)
    await pause(backoffMs(0) + condense() / hurriedBytesPerMs, signal)
    condense()
  }
}
