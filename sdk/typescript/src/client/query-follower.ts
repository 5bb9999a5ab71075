import { Attachment } from './attachment.js'
import { toHex } from './bytes.js'
import { errorOf } from './errors.js'
import type { Fields, Frame } from './frames.js'
import type { Channel } from './socket.js'
import { Pause } from './time.js'

export type FollowedReply = Frame<'followedReply'>

interface Query {
  id: number
  method: string
  payload: Uint8Array
  /**
   * The channel on which the client has last subscribed to this query. On any other channel it must subscribe again.
   */
  channel?: Channel
  /** The newest reply. It overwrites the previous one, even if the application has not read that yet. */
  latest?: FollowedReply
  news: Pause
}

/**
 * The connection to a session that carries all queries to which a handle has subscribed with `Session.follow`. It
 * receives no pushes, and does not make the page a member.
 */
export class QueryFollower extends Attachment {
  readonly #queries = new Map<number, Query>()
  #lastId = 0

  get isIdle(): boolean {
    return this.#queries.size === 0
  }

  isWaiting(): boolean {
    return !this.outlet || [...this.#queries.values()].some(query => !query.latest)
  }

  /**
   * Subscribes to a query, and yields each new reply or handler error until `signal` aborts. Throws if the node ends
   * the subscription, or if the session or the access to it ends. `left` is called when the subscription has ended.
   */
  async *follow(
    method: string,
    payload: Uint8Array,
    signal: AbortSignal | undefined,
    left: () => void,
  ): AsyncGenerator<FollowedReply, void> {
    const id = ++this.#lastId
    const query: Query = { id, method, payload, news: new Pause() }
    const leave = () => {
      if (this.#queries.delete(id)) query.channel?.send('followAck', { id, leave: true })
      query.news.wake()
      left()
    }
    this.#queries.set(id, query)
    this.served()
    signal?.addEventListener('abort', leave)
    try {
      for (let yielded; !signal?.aborted;) {
        const { latest } = query
        this.access.tokens.login.check()
        if (this.state.is === 'ended') throw this.state.error
        if (latest?.last) throw errorOf(latest)
        if (!latest || toHex(latest.hash) === yielded) {
          await query.news.wait()
          continue
        }
        yielded = toHex(latest.hash)
        yield latest
      }
    } finally {
      signal?.removeEventListener('abort', leave)
      leave()
    }
  }

  protected role(): Fields<'attach'> {
    return { guest: true, listen: true }
  }

  // Subscribes to each query that is not yet registered on the current channel. Once is enough: the node keeps a
  // subscription until the channel ends, even if it has paused the session meanwhile.
  protected served(): void {
    const channel = this.unfrozen
    if (!channel) return
    for (const query of this.#queries.values()) {
      const { id, method, payload, latest } = query
      if (query.channel !== channel) channel.send('follow', { id, method, payload, hash: latest?.hash })
      query.channel = channel
    }
  }

  protected receive(frame: Frame): void {
    const query = frame.kind === 'followedReply' && this.#queries.get(frame.id)
    if (!query) return
    query.latest = frame
    query.news.wake()
    if (frame.last) this.#queries.delete(frame.id)
    else query.channel!.send('followAck', { id: frame.id })
  }

  protected acknowledge(channel: Channel): void {
    channel.send('pushAck', {})
  }

  protected resume(): void {}

  protected restart(): void {}

  protected ended(): void {
    for (const query of this.#queries.values()) query.news.wake()
  }
}
