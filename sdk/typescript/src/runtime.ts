import { StateCache } from './cache.js'
import { type Clock, realClock } from './clock.js'
import type { SessionType } from './define.js'
import type { Logger } from './logger.js'
import { Memories } from './memories.js'
import type { TaskMessage } from './protocol.js'
import { Ticker } from './ticker.js'

/** The options of `serve` that do not concern its connections. */
export interface RuntimeOptions {
  /** The size limit of the app's cache of session states. The default is 128 MiB. */
  cacheBytes?: number
  /**
   * The size limit of the `memory` objects of all sessions together. Each object counts as 64 KiB, plus four times the
   * size of the JSON from which it was built or that its handlers have written since. At the limit, the app refuses to
   * run the ticks and signal handlers of further sessions. A single object that exceeds the limit cannot be built. The
   * default is 512 MiB.
   */
  memoryBytes?: number
  /** Where the app writes its log. The default is `console`. */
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
  /**
   * Called with every error of a tick, a signal handler or a `live.call`. The log gets only some of these errors,
   * because it is throttled.
   */
  readonly onRoomError?: (thrown: unknown) => void
  /**
   * The end of the queue of isolated runs. The node marks a run with `isolate` if it may have crashed an app before,
   * and such runs execute one at a time.
   */
  isolated: Promise<void>
  /**
   * The running tasks that may have crashed an app in an earlier attempt. If the node marks such a task with `isolate`,
   * no other task of this set runs at the same time, so that the node can tell which one causes a crash.
   */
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
