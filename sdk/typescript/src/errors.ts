import { checkName, type Failure } from './protocol.js'

/**
 * Refuses a request with a code that clients can compare, such as `sold_out`. Nothing is changed.
 * Clients get `application_error` with this code and message. With `permanent`, an alarm or a task is
 * not retried. A code has 1 to 64 letters, digits and any of `_.-`.
 */
export class AppError extends Error {
  override name = 'AppError'
  readonly permanent: boolean

  constructor(
    readonly code: string,
    message = '',
    options?: { permanent?: boolean; cause?: unknown },
  ) {
    super(message, options)
    checkName('error code', code)
    this.permanent = options?.permanent ?? false
  }
}

/** Fails an alarm or a task without a retry. Its code is `handler_error`. */
export class PermanentError extends Error {
  override name = 'PermanentError'
}

const maxMessageLength = 1000

/** Converts a thrown value for the node. The stack, the cause and other properties stay in the app. */
export function toFailure(thrown: unknown): Failure {
  const text = thrown instanceof Error ? thrown.message : thrown
  const message =
    typeof text === 'string' ? text.slice(0, maxMessageLength) : 'the handler threw a value that is not an Error'
  const failure: Failure = { code: thrown instanceof AppError ? thrown.code : 'handler_error', message }
  if (thrown instanceof PermanentError || (thrown instanceof AppError && thrown.permanent)) failure.permanent = true
  return failure
}
