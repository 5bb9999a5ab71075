// Bounds the memory that the prompts of all answers of a process hold together (P9).
import { getHeapStatistics } from 'node:v8'

/** Some bytes of a budget. */
export interface Lease {
  /** Gives back all but `bytes`. */
  shrink(bytes: number): void
  release(): void
}

interface Waiter {
  bytes: number
  grant(): void
}

/** Lends bytes to users in turn. One user holds at most half of them, so the rest serves the others at once. */
export class FairPool {
  readonly #held = new Map<string, number>()
  /** The first user is next. A user who gets a lease goes to the end. */
  readonly #waiting = new Map<string, Set<Waiter>>()
  #free: number
  readonly userBytesMax: number

  constructor(bytes: number) {
    this.#free = bytes
    this.userBytesMax = Math.floor(bytes / 2)
  }

  /** Resolves when it is the user's turn and the bytes, at most `userBytesMax`, are free. It rejects with the reason of the signal. */
  acquire(user: string, bytes: number, signal: AbortSignal): Promise<Lease> {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted()
      const queue = this.#waiting.get(user) ?? new Set()
      const abort = () => {
        queue.delete(waiter)
        if (queue.size === 0) this.#waiting.delete(user)
        reject(signal.reason)
        this.#serve()
      }
      const waiter: Waiter = {
        bytes,
        grant: () => {
          signal.removeEventListener('abort', abort)
          resolve(this.#lend(user, bytes))
        },
      }
      signal.addEventListener('abort', abort)
      this.#waiting.set(user, queue.add(waiter))
      this.#serve()
    })
  }

  #serve(): void {
    for (const [user, queue] of this.#waiting) {
      // also visits the users who are added again
      const [waiter] = queue
      if ((this.#held.get(user) ?? 0) + waiter!.bytes > this.userBytesMax) continue
      if (waiter!.bytes > this.#free) return // otherwise smaller prompts could pass it for ever
      queue.delete(waiter!)
      this.#waiting.delete(user)
      if (queue.size > 0) this.#waiting.set(user, queue)
      waiter!.grant()
    }
  }

  #lend(user: string, bytes: number): Lease {
    this.#account(user, bytes)
    const shrink = (rest: number) => {
      this.#account(user, rest - bytes)
      bytes = rest
      this.#serve()
    }
    return { shrink, release: () => shrink(0) }
  }

  #account(user: string, change: number): void {
    const held = (this.#held.get(user) ?? 0) + change
    this.#free -= change
    if (held > 0) this.#held.set(user, held)
    else this.#held.delete(user)
  }
}

/** Prompts up to this size have a pool of their own, so that they never wait for large ones. */
export const smallPromptBytes = 256 << 10

/** Has a quarter of the heap, because the AI SDK and a provider hold about three copies of a prompt. */
export class PromptBudget {
  readonly #small: FairPool
  readonly #large: FairPool

  constructor(heapBytes: number) {
    this.#small = new FairPool(Math.floor(heapBytes / 20))
    this.#large = new FairPool(Math.floor(heapBytes / 5))
  }

  /** A larger prompt can never fit. */
  get promptBytesMax(): number {
    return this.#large.userBytesMax
  }

  /** See FairPool.acquire. */
  acquire(user: string, bytes: number, signal: AbortSignal): Promise<Lease> {
    return (bytes <= smallPromptBytes ? this.#small : this.#large).acquire(user, bytes, signal)
  }
}

/** All types of chats share it, as they share the heap. */
export const promptBudget = new PromptBudget(getHeapStatistics().heap_size_limit)
