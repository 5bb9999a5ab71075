import type { SessionType } from './define.js'
import { AppError, toFailure } from './errors.js'
import type { Sender } from './outbox.js'
import type { Failure, RoomMessage, RoomUpdate } from './protocol.js'
import { Room } from './room.js'
import type { Runtime } from './runtime.js'
import type { Usage } from './usage.js'

/**
 * Each session's ticks and signal handlers log at most one error in this interval, because a faulty tick handler may
 * throw at every tick.
 */
const logEveryMs = 10_000

interface Hosted {
  room: Room
  /**
   * The requests to the node, such as those of `live.call`, that wait for a reply, oldest first. The node replies in
   * order.
   */
  calls: { resolve(reply: unknown): void; reject(error: Error): void }[]
  release(): void
}

/**
 * Manages the rooms that one node has assigned to this app. A room runs the ticks and signal handlers of one session.
 */
export class Rooms {
  readonly #hosted = new Map<number, Hosted>()

  constructor(
    private readonly runtime: Runtime,
    private readonly outbox: Sender,
    private readonly usage: Usage,
  ) {}

  start(message: RoomMessage, type: SessionType | undefined): void {
    const { id, session } = message,
      { memories, clock, ticker, log, onRoomError } = this.runtime,
      held = type && memories.leaseForRoom(message, this.outbox)
    if (!held) return this.outbox.send(`{"type":"busy","id":${id}}`)
    const calls: Hosted['calls'] = []
    let loggedAt = -Infinity
    const room = new Room(type, session, held.memory, {
      clock,
      usage: this.usage,
      sendSignals: signals => this.outbox.send(`{"type":"signals","id":${id},"signals":[${signals}]}`),
      call: (kind, name, input) =>
        new Promise((resolve, reject) => {
          if (!this.#hosted.has(id)) return reject(lostError())
          calls.push({ resolve, reject })
          this.outbox.send(`{"type":"call","id":${id},"kind":"${kind}","name":"${name}","value":${input}}`)
        }),
      logError: (text, thrown) => {
        onRoomError?.(thrown)
        if (clock.now() - loggedAt < logEveryMs) return
        loggedAt = clock.now()
        log.error(text, thrown)
      },
    })
    const stopTicks = type.tick && ticker.add(type.tick.hz, () => room.tick())
    this.#hosted.set(id, {
      room,
      calls,
      release() {
        stopTicks?.()
        held.release()
      },
    })
  }

  /**
   * Returns the Room that runs a session's ticks and signal handlers, or undefined if this node has not assigned them
   * to this app.
   */
  find(session: string): Room | undefined {
    return [...this.#hosted.values()].find(({ room }) => room.session === session)?.room
  }

  update(update: RoomUpdate): void {
    const { id } = update,
      room = this.#hosted.get(id)?.room
    if (!room) return
    room.update(update)
    if (update.mark) this.outbox.send(`{"type":"mark","id":${id},"mark":${update.mark}}`)
    if (update.stop)
      void room.stop().then(
        () => this.#finish(id),
        thrown => this.#finish(id, toFailure(thrown)),
      )
  }

  reply(id: number, reply: unknown, error: Failure | undefined): void {
    const call = this.#hosted.get(id)?.calls.shift()
    if (error) call?.reject(new AppError(error.code, error.message))
    else call?.resolve(reply)
  }

  end(id: number): void {
    const hosted = this.#hosted.get(id)
    if (!hosted) return
    this.#hosted.delete(id)
    hosted.room.end()
    hosted.release()
    for (const call of hosted.calls) call.reject(lostError())
  }

  endAll(): void {
    for (const id of this.#hosted.keys()) this.end(id)
  }

  #finish(id: number, error?: Failure): void {
    if (this.#hosted.has(id)) this.outbox.send(JSON.stringify({ type: 'result', id, error }))
    this.end(id)
  }
}

function lostError(): AppError {
  return new AppError('client_gone', 'this app no longer runs the session; the call has taken effect once or never')
}
