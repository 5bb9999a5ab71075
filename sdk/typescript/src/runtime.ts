import { StateCache } from './cache.js'
import { type Clock, realClock } from './clock.js'
import type { SessionType } from './define.js'
import type { Logger } from './logger.js'
import { Memories } from './memories.js'
import type { TaskMessage } from './protocol.js'
import { Ticker } from './ticker.js'

/** The options of `serve` that do not concern its connections. */
export interface RuntimeOptions {
  /** Bounds the cache of states. The default is 128 MiB. */
  cacheBytes?: number
  /**
   * Bounds the `memory` of all sessions. Each counts as 64 KiB and four times the JSON from which it was built, or that its handlers
   * have written since. At the bound, the app takes no further session with members, and a single memory beyond it cannot be built.
   * The default is 512 MiB.
   */
  memoryBytes?: number
  /** The default is `console`. */
  log?: Logger
}

/** The parts of an app that all of its connections share. */
export interface Runtime {
  readonly types: ReadonlyMap<string, SessionType>
  readonly cache: StateCache
  readonly memories: Memories
  readonly clock: Clock
  readonly ticker: Ticker
  readonly log: Logger
  /** Gets each error of a room, whereas the log gets only some. */
  readonly onRoomError?: (thrown: unknown) => void
  /** Resolves when the last of the queued isolated runs has ended. */
  isolated: Promise<void>
  /** The running tasks that have been lost with an app before. An isolated one runs without the others. */
  readonly suspects: Set<TaskMessage>
}

export function createRuntime(
  types: Record<string, SessionType>,
  options: RuntimeOptions & { clock?: Clock },
): Runtime {
  const { log = console, clock = realClock } = options
  return {
    types: new Map(Object.entries(types)),
    cache: new StateCache(options.cacheBytes ?? 128 << 20),
    memories: new Memories(options.memoryBytes ?? 512 << 20, log),
    clock,
    ticker: new Ticker(clock),
    log,
    isolated: Promise.resolve(),
    suspects: new Set(),
  }
}
