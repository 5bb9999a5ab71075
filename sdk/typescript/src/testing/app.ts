import { BatonError } from '../client.js'
import type { Clock } from '../clock.js'
import type { SessionType } from '../define.js'
import { Dispatcher } from '../dispatcher.js'
import { encodeHello } from '../hello.js'
import { Memories } from '../memories.js'
import type { NodeMessage } from '../protocol.js'
import type { Room } from '../room.js'
import { createRuntime, type Runtime } from '../runtime.js'

export type Types = Record<string, SessionType>

/** The clock and callbacks through which an in-process app (LocalApp) talks to the test's simulated cluster. */
export interface AppHost {
  readonly clock: Clock
  /** Passes a protocol message, given as JSON text, to the node. */
  send(message: string): void
  /** Closes the app's connection to the simulated node. */
  disconnect(): void
  /** Is called with each unexpected exception of a handler. */
  onException(thrown: unknown): void
  /** Is called with an error that has no caller to receive it, such as an exception in a session's periodic tick handler. */
  onFailure(thrown: unknown): void
}

/**
 * An app that runs in the test's process. It uses the same dispatcher as `serve`, but connects to a cluster that the
 * child process `baton test-engine` simulates.
 */
export class LocalApp {
  /** The `hello` message that the app sends when it connects, as JSON text. */
  readonly hello: string
  readonly #runtime: Runtime
  readonly #dispatcher: Dispatcher
  #hasEnded = false

  /** Creates an app that serves the session types in `types`. Throws a TypeError if they are invalid, as `serve` does. */
  constructor(
    readonly types: Types,
    private readonly host: AppHost,
  ) {
    const runtime = createRuntime(types, {
      log: { info() {}, error: (_, thrown) => host.onException(thrown) },
      clock: host.clock,
    })
    // Fail the test if the cache of `tx.memory` objects logs an exception. The cache also logs mere warnings through
    // `error`, with `thrown` undefined, and those are ignored.
    const memories = new Memories(runtime.memories.maxBytes, {
      info() {},
      error: (_, thrown) => thrown === undefined || host.onFailure(thrown),
    })
    this.#runtime = { ...runtime, memories, onRoomError: thrown => host.onFailure(thrown) }
    this.hello = encodeHello(runtime.types, 'test', '')
    const outbox = { send: (message: string) => this.#send(message), async written() {} }
    this.#dispatcher = new Dispatcher(this.#runtime, outbox, () => {})
  }

  /** Returns the session's in-memory object (`tx.memory`), or undefined if the app has not built it. */
  memoryOf(session: string): unknown {
    return this.#runtime.memories.peek(session)
  }

  roomOf(session: string): Room | undefined {
    return this.#dispatcher.rooms.find(session)
  }

  receive(message: NodeMessage): void {
    if (this.#hasEnded) return
    if (message.type === 'drained') return this.end()
    if (message.type === 'error') return this.host.onFailure(new BatonError(message.code, message.message))
    // The field `account` asks the app to report how long a handler takes. Remove it, so that real time cannot affect
    // the simulated node.
    if (message.type === 'run') delete message.account
    if (message.type === 'update') for (const signal of message.signals ?? []) delete signal.account
    this.#dispatcher.handle(message)
  }

  /**
   * Starts a graceful shutdown. The app gets no new work, and ends once its sessions' memory is saved and its tasks
   * have ended.
   */
  leave(): void {
    this.#send('{"type":"leaving"}')
  }

  /** Stops the app at once, as in a crash: disconnects it, cancels its running work, and frees its sessions' memory without saving it. */
  end(): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    this.host.disconnect()
    this.#dispatcher.cancelAll('the app has ended')
    this.#runtime.memories.freeAll()
  }

  #send(message: string): void {
    if (!this.#hasEnded) this.host.send(message)
  }
}
