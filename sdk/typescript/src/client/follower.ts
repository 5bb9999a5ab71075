import { type Access, Attachment } from './attachment.js'
import type { Fields, Frame } from './frames.js'
import type { Channel } from './socket.js'
import { Pause } from './time.js'
import { decodePush, type PushEvent } from './values.js'

/**
 * How many pushes the application reads between two acknowledgements. The node sends at most 256 unacknowledged pushes,
 * so a slow reader's backlog stays in the session's history instead of the page's memory.
 */
const ackEvery = 64
/**
 * The maximum number of unread pushes in memory. At this limit they are replaced by one `gap` event, which tells the
 * application that it has missed pushes. They can pile up because the node sends up to 256 more after each reconnect.
 */
const unreadMax = 1024

/**
 * A position in a session's pushes. `seq` is the number of a push. `life` distinguishes sessions that have had the same
 * id, and also changes when a session is restored from a backup. `life` is undefined for position 0, the beginning of
 * any session.
 */
interface Position {
  seq: number
  life?: string
}

function parsePosition(text: string | 0): Position {
  const [, seq, life] = /^(\d+)(-[\da-f]+-[\da-f]+)?$/.exec(String(text)) ?? []
  if (life === undefined && seq !== '0')
    throw new TypeError(`invalid position ${text}: pass an event's id, a snapshot's lastPush, or 0`)
  return { seq: Number(seq), life }
}

/**
 * A connection to a session that receives the session's pushes in order, without making the client a member of the
 * session.
 */
export class Follower extends Attachment {
  readonly #news = new Pause()
  /**
   * The events that the application has not read yet. An entry without a type is a placeholder for pushes that are
   * private to other clients.
   */
  #unread: (PushEvent | { type?: undefined; id: string })[] = []
  #readSinceAck = 0
  /**
   * How far the session's pushes have been received. If no start position was given, it is undefined until the first
   * connection.
   */
  #position: Position | undefined

  private constructor(
    access: Access,
    position: Position | undefined,
    private readonly started: () => void,
  ) {
    super(access)
    this.#position = position
  }

  /**
   * Starts to read the pushes after the position `after`, or by default from the next push. `started` is called when
   * the follower has attached.
   */
  static start(access: Access, after: string | 0 | undefined, started: () => void): Follower {
    return new Follower(access, after === undefined ? undefined : parsePosition(after), started)
  }

  /**
   * How far the session's pushes have been received, in the format of the `after` option of `pushes`. Undefined before
   * the first connection, if no start position was given.
   */
  get position(): string | undefined {
    return this.#position && `${this.#position.seq}${this.#position.life ?? ''}`
  }

  isWaiting(): boolean {
    return !this.outlet
  }

  /**
   * Resolves to the next push, or notice of missed pushes. Resolves to undefined once this follower has ended and all
   * its events were read.
   */
  async next(): Promise<PushEvent | undefined> {
    for (;;) {
      while (this.#unread.length === 0 && !this.isEnded) await this.#news.wait()
      const event = this.#unread.shift()
      if (++this.#readSinceAck >= ackEvery && this.outlet) this.acknowledge(this.outlet)
      if (!event || event.type) return event
    }
  }

  // Connects as a listener that wants the pushes after the current position. The flag `fresh`, which marks a first
  // connection, is always false, because the node would otherwise send no earlier pushes.
  protected role(): Fields<'attach'> {
    return { listen: true, fresh: false, pushAck: this.#position?.seq ?? Number.MAX_SAFE_INTEGER }
  }

  protected resume(): void {
    const last = parsePosition(this.attached!.lastPush),
      from = (this.#position ??= last)
    this.started()
    const firstEpoch = (position: Position) => position.life!.split('-')[1]
    if ((from.life ??= last.life) === last.life) this.#skipTo(this.attached!.pushFirst)
    else if (firstEpoch(from) === firstEpoch(last)) {
      // The session was restored from a backup. The client may have received any of its stored pushes already, so skip
      // them all, and report a gap of unknown size (0).
      this.#addGap(last, 0)
      this.acknowledge(this.outlet!)
    } else {
      // A new session has the same id, so read its pushes from the beginning.
      this.#addGap({ ...last, seq: 0 }, 0)
      this.reattach()
    }
  }

  protected acknowledge(channel: Channel): void {
    const { seq = 0, life = '' } = this.#position ?? {},
      next = this.#unread[0]
    this.#readSinceAck = 0
    channel.send('pushAck', {
      seq: next === undefined ? seq : next.id.endsWith(life) && Math.max(0, parseInt(next.id) - 1),
    })
  }

  protected receive(frame: Frame): void {
    const position = this.#position!
    if (frame.kind !== 'push' || frame.epoch < this.epoch || frame.seq <= position.seq) return
    if (this.#unread.length >= unreadMax) {
      const dropped = this.#unread
        .splice(0)
        .flatMap(event => (event.type === 'gap' ? event.missed : event.type ? 1 : []))
      if (dropped.length > 0) this.#addGap(position, dropped.includes(0) ? 0 : dropped.reduce((sum, n) => sum + n))
    }
    this.#skipTo(frame.seq + 1 - (frame.hidden || 1))
    this.#position = { ...position, seq: frame.seq }
    this.#unread.push(
      frame.hidden ? { id: this.position! } : { type: 'push', id: this.position!, ...decodePush(frame.payload) },
    )
    this.#news.wake()
  }

  /**
   * Advances the position to just before the push numbered `seq`. If that skips any pushes, queues a `gap` event that
   * tells the application how many it has missed.
   */
  #skipTo(seq: number): void {
    const missed = seq - 1 - this.#position!.seq
    if (missed > 0) this.#addGap({ ...this.#position, seq: seq - 1 }, missed)
  }

  #addGap(end: Position, missed: number): void {
    this.#position = end
    this.#unread.push({ type: 'gap', id: this.position!, missed })
    this.#news.wake()
  }

  protected restart(): void {} // nothing to reset: after the reconnect, `resume` detects any lost pushes

  protected ended(): void {
    this.#news.wake()
  }
}
