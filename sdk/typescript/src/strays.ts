// Code that a handler has not awaited outlives its run, and then fails. Node.js would end the process for that rejection,
// and so for all other sessions of the app.
import type { Logger } from './logger.js'

const errorsOfEndedRuns = new WeakSet<object>()

/** Marks an error that tells a handler that its run is over. */
export function runHasEnded<E extends object>(error: E): E {
  errorsOfEndedRuns.add(error)
  return error
}

const logs: Logger[] = [] // of the apps in this process

function onRejection(reason: unknown): void {
  if (errorsOfEndedRuns.has(reason as object))
    logs[0]?.error('baton: a handler has left work behind that it did not await:', reason)
  else if (process.listenerCount('unhandledRejection') === 1) throw reason // as without this listener
}

/** Logs the marked errors that nothing has caught, until the returned function is called. */
export function catchStrayErrors(log: Logger): () => void {
  if (logs.push(log) === 1) process.on('unhandledRejection', onRejection)
  let isStopped = false
  return () => {
    if (isStopped) return
    isStopped = true
    logs.splice(logs.indexOf(log), 1)
    if (logs.length === 0) process.off('unhandledRejection', onRejection)
  }
}
