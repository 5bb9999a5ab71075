/**
 * The source of time for an app's periodic `tick` handlers and related timers. The test kit replaces it with a virtual
 * clock.
 */
export interface Clock {
  /** Returns the milliseconds since some fixed moment. */
  now(): number
  /** Calls `run` after `ms`, unless the returned function is called first. */
  setTimer(ms: number, run: () => void): () => void
}

export const realClock: Clock = {
  now: () => performance.now(),
  setTimer(ms, run) {
    const timer = setTimeout(run, ms)
    return () => clearTimeout(timer)
  },
}
