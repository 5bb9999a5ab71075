export const now = (): number => performance.now()

/**
 * Returns the delay before a retry. It starts at `leastMs`, doubles with each failure up to `mostMs`, and is randomly
 * shortened by up to half.
 */
export const backoff = (failures: number, leastMs: number, mostMs: number): number =>
  (Math.min(mostMs, leastMs * 2 ** failures) * (1 + Math.random())) / 2

/** A delay between rounds of reconnects, which slowly grows to five seconds. */
export const roundDelayMs = (round: number): number => backoff(round, 10, Math.min(5000, 400 + 50 * round))

// The source of a Web Worker that runs timers. Browsers throttle the timers of a hidden page to once a minute, but not
// those of a Web Worker.
const workerSource = 'onmessage=m=>setTimeout(()=>m.ports[0].postMessage(0),m.data)'
let worker: Worker | undefined

/** Calls `callback` after a delay, and returns a function that cancels that. */
export function after(ms: number, callback: () => void): () => void {
  let port: MessagePort | undefined
  const cancel = () => {
    clearTimeout(timer)
    port?.close()
  }
  const fire = () => {
    cancel()
    callback()
  }
  const timer = setTimeout(fire, (ms = Math.min(ms, 2 ** 31 - 1)))
  if (globalThis.document?.hidden && ms < 10_000) {
    try {
      const channel = new MessageChannel()
      ;(worker ??= new Worker(URL.createObjectURL(new Blob([workerSource])))).postMessage(ms, [channel.port2])
      ;(port = channel.port1).onmessage = fire
    } catch {
      // The Content-Security-Policy forbids the Web Worker, so rely on the ordinary timer, which may fire late.
    }
  }
  return cancel
}

/** Lets one waiter sleep until a delay has passed, or until it is woken. */
export class Pause {
  wake = (): void => {}

  wait(ms?: number): Promise<void> {
    return new Promise(resolve => {
      const cancel = ms === undefined ? undefined : after(ms, resolve)
      this.wake = () => {
        cancel?.()
        resolve()
      }
    })
  }
}

export interface Limit {
  timeoutMs: number
  signal?: AbortSignal
}

/**
 * Waits for a promise. Rejects with `timeoutError()` if the limit's timeout passes first, and with the signal's reason
 * if the limit's signal aborts first.
 */
export function within<T>(limit: Limit, promise: Promise<T>, timeoutError: () => unknown): Promise<T> {
  return new Promise((resolve, reject) => {
    const stop = watchLimit(limit, aborted => {
      stop()
      reject(aborted ? limit.signal!.reason : timeoutError())
    })
    void promise.then(resolve, reject).finally(stop)
    limit.signal?.throwIfAborted()
  })
}

/** Waits for a promise that never fails, and reports whether it has resolved in time. */
export function waitAtMost(ms: number, promise: Promise<unknown>): Promise<boolean> {
  return new Promise(resolve => {
    const cancel = after(ms, () => resolve(false))
    void promise.then(() => {
      cancel()
      resolve(true)
    })
  })
}

/**
 * Calls `giveUp(false)` at the timeout, and `giveUp(true)` when the signal aborts. Returns a function that cancels
 * both.
 */
export function watchLimit({ timeoutMs, signal }: Limit, giveUp: (aborted: boolean) => void): () => void {
  const onAbort = () => giveUp(true),
    cancel = after(timeoutMs, () => giveUp(false))
  signal?.addEventListener('abort', onAbort)
  return () => {
    cancel()
    signal?.removeEventListener('abort', onAbort) // the signal may live as long as the page
  }
}

/** Returns a random time between half of the given time and all of it. */
export const jittered = (ms: number) => ms * (0.5 + Math.random() / 2)
