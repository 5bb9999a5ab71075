import type { ChatSession } from '../ai.js'
import type { Session } from '../client.js'
import type { Content, Entry } from './chunks.js'

/** Reads a chat for a page. It keeps the content that it has read, so that it gets each chunk once. */
export class ChatReader {
  readonly #contents = new Map<number, any[]>()

  constructor(readonly session: Session<ChatSession>) {}

  /** Returns what has arrived of a message. The array grows. */
  content(number: number): any[] {
    if (!this.#contents.has(number)) this.#contents.set(number, [])
    return this.#contents.get(number)!
  }

  /** Returns what has arrived of the answer with an id. */
  answer(id: string): any[] { return [...this.#contents.values()].findLast(([first]) => first?.messageId === id) ?? [] }

  /** Adds items from the index `at` on. It returns false, and does nothing, if earlier ones are missing. */
  add(number: number, at: number, items: readonly unknown[]): boolean {
    const content = this.content(number)
    if (at > content.length) return false
    for (const item of items.slice(content.length - at)) content.push(item)
    return true
  }

  /** Reads the rest of a message. `lastPush` is the last push that the content includes. */
  async catchUp(number: number, signal?: AbortSignal): Promise<Pick<Content, 'running' | 'error'> & { lastPush: string }> {
    for (;;) {
      const from = this.content(number).length
      const { value, lastPush } = await untilServed(() => this.session.snapshot('content', { number, from }, { signal }))
      this.add(number, from, value.items)
      if (!value.more) return { ...value, lastPush }
    }
  }

  entries(limit: number, last?: number, signal?: AbortSignal): Promise<{ value: Entry[]; lastPush: string }> {
    return untilServed(() => this.session.snapshot('entries', { last, limit }, { signal }))
  }

  /** Forgets all content, because the session may have gone back to an older state. */
  forget(): void { this.#contents.clear() }
}

/** Repeats a query for as long as the cluster or the app is away. */
async function untilServed<T>(query: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await query()
    } catch (error) {
      if (!(error as { retryable?: boolean })?.retryable) throw error
      await new Promise(resolve => setTimeout(resolve, 1000))
    }
  }
}
