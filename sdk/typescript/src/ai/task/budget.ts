// Limits the total memory of the prompts that one process holds at a time, so that many large chats cannot exhaust its
// heap.
import { getHeapStatistics } from 'node:v8'

/** A reservation of bytes from a memory budget. */
export interface Lease {
  /** Reduces the reservation to `bytes`, and frees the rest. */
  shrink(bytes: number): void
  release(): void
}

interface Waiter {
  bytes: number
  grant(): void
}

/**
 * A memory budget that serves waiting users round-robin. One user may hold at most half of it, which leaves room for
 * the others.
 */
export class FairPool {
  readonly #held = new Map<string, number>()
  /** The waiting requests of each user, in round-robin order. A user who is granted memory moves to the end. */
  readonly #waiting = new Map<string, Set<Waiter>>()
  #free: number
  readonly userBytesMax: number

  constructor(bytes: number) {
    this.#free = bytes
    this.userBytesMax = Math.floor(bytes / 2)
  }

  /**
   * Reserves `bytes`, which must not exceed `userBytesMax`. Waits until it is the user's turn and enough is free.
   * Rejects if the signal aborts.
   */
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
      // Take the user's oldest request. A served user with more requests is reinserted at the end of the map, so this
      // loop reaches that user again.
      const [waiter] = queue
      if ((this.#held.get(user) ?? 0) + waiter!.bytes > this.userBytesMax) continue
      // Serve nobody else until this request fits. Otherwise smaller requests could starve it.
      if (waiter!.bytes > this.#free) return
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

/** Prompts up to this size have a memory pool of their own, so that they never wait for large ones. */
export const smallPromptBytes = 256 << 10

/**
 * The memory budget for prompts. It is a quarter of the heap, because the AI SDK and a provider hold about three copies
 * of each prompt.
 */
export class PromptBudget {
  readonly #small: FairPool
  readonly #large: FairPool

  constructor(heapBytes: number) {
    this.#small = new FairPool(Math.floor(heapBytes / 20))
    this.#large = new FairPool(Math.floor(heapBytes / 5))
  }

  /** The size of the largest prompt that the budget can ever admit. */
  get promptBytesMax(): number {
    return this.#large.userBytesMax
  }

  /** Reserves `bytes` from the pool for small or for large prompts; see FairPool.acquire. */
  acquire(user: string, bytes: number, signal: AbortSignal): Promise<Lease> {
    return (bytes <= smallPromptBytes ? this.#small : this.#large).acquire(user, bytes, signal)
  }
}

/** The one budget of this process. All chat types share it, because they share the heap. */
export const promptBudget = new PromptBudget(getHeapStatistics().heap_size_limit)
