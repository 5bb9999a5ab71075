/** Returns a random retry delay between 100 and 10,000 milliseconds, which grows exponentially with `failures`. */
export const backoffMs = (failures: number): number => (Math.min(200 * 2 ** failures, 10_000) * (1 + Math.random())) / 2

/** Waits for `ms`, which may be infinite, or until one of the signals aborts. */
export function pause(ms: number, ...signals: AbortSignal[]): Promise<void> {
  if (signals.some(signal => signal.aborted)) return Promise.resolve()
  return new Promise(resolve => {
    const end = () => {
      clearTimeout(timer)
      for (const signal of signals) signal.removeEventListener('abort', end)
      resolve()
    }
    const timer = ms < Infinity ? setTimeout(end, ms) : undefined
    for (const signal of signals) signal.addEventListener('abort', end)
  })
}
