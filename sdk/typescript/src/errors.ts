import { InvalidValueError } from './json.js'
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
const maxCauses = 8
// The getters of an error could produce causes without end.
const maxErrorsVisited = 1000

/** Converts a thrown value for the node. Of its causes only the codes leave the app, and the stack stays here. */
export function toFailure(thrown: unknown): Failure {
  const text = thrown instanceof Error ? thrown.message : thrown
  const message =
    typeof text === 'string' ? text.slice(0, maxMessageLength) : 'the handler threw a value that is not an Error'
  const failure: Failure = { code: thrown instanceof AppError ? thrown.code : 'handler_error', message }
  if (thrown instanceof PermanentError || (thrown instanceof AppError && thrown.permanent)) failure.permanent = true
  const causes = [...codesIn(thrown)].filter(code => code !== failure.code)
  if (causes.length > 0) failure.causes = causes.slice(0, maxCauses)
  return failure
}

/** Returns the codes of Baton's errors in an error, in its chain of causes, and in the members of an AggregateError. */
function codesIn(thrown: unknown): Set<string> {
  const codes = new Set<string>()
  const errors = new Set([thrown])
  // The loop also visits what it adds to the set.
  for (const error of errors) {
    if (!(error instanceof Error)) continue
    // The client is a bundle of its own, so there is more than one class BatonError.
    if (error instanceof AppError || error instanceof InvalidValueError || error.name === 'BatonError')
      codes.add(String((error as AppError).code))
    if (errors.size > maxErrorsVisited) continue
    errors.add(error.cause)
    if (error instanceof AggregateError) for (const member of error.errors) errors.add(member)
  }
  return codes
}
