// Code that a handler has not awaited can outlive the handler, and then fails when it uses `tx`. This file catches
// those rejections. Otherwise Node.js would end the process, which serves other sessions too.
import type { Logger } from './logger.js'

const errorsOfEndedRuns = new WeakSet<object>()

/**
 * Marks an error as caused by the end of a handler or task. If nothing catches the error, it is logged instead of
 * ending the process.
 */
export function runHasEnded<E extends object>(error: E): E {
  errorsOfEndedRuns.add(error)
  return error
}

const logs: Logger[] = [] // the loggers of the apps in this process

function onRejection(reason: unknown): void {
  if (errorsOfEndedRuns.has(reason as object))
    logs[0]?.error('baton: a handler has left work behind that it did not await:', reason)
  else if (process.listenerCount('unhandledRejection') === 1) throw reason // with no other listener, crash as Node.js does by default
}

/**
 * Logs the unhandled rejections of code that has outlived its handler or task, instead of letting them end the process.
 * Returns a function that turns this off.
 */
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
