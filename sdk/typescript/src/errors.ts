import { checkName, type Failure } from './protocol.js'
import { InvalidValueError, isRefusal } from './refusals.js'

/**
 * Throw an AppError in a handler to refuse the request with a code that clients can compare, such as `sold_out`. The
 * handler's changes are discarded. Clients get `application_error` with this code and message. With `permanent`, an
 * alarm or a task is not retried. A code has 1 to 64 letters, digits and any of `_.-`.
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

/** An AppError that a node or the SDK has made. Unlike the application's own, it never ends a workflow. */
export class RefusedError extends AppError {}

/**
 * Throw a PermanentError in an alarm or a task to make it fail without a retry. The failure is reported with the code
 * `handler_error`.
 */
export class PermanentError extends Error {
  override name = 'PermanentError'
}

const maxMessageLength = 1000
const maxCauses = 8
// Bounds the walk over an error's causes, because a getter could produce new causes forever.
const maxErrorsVisited = 1000

/**
 * Converts a thrown value to the Failure that is sent to the node. The Failure has no stack, and only the codes of the
 * error's causes.
 *
 * An AppError keeps its code. `isRequest` is true if a caller gets the error, as for a call or a query. Callers do not
 * see causes, so the code of an InvalidValueError or a LimitError is then kept too, even if another error wraps it.
 * Anything else gets the code `handler_error`.
 */
export function toFailure(thrown: unknown, isRequest = false): Failure {
  const errors = listCauses(thrown)
  const coded = thrown instanceof AppError ? thrown : isRequest ? errors.find(isRefusal) : undefined
  // Users see the message of an error that has a code. So use that error's own message, not that of an error that wraps
  // it.
  const codedText = coded instanceof InvalidValueError ? coded.summary : coded?.message
  const text = codedText ?? (thrown instanceof Error ? thrown.message : thrown)
  const message =
    typeof text === 'string' ? text.slice(0, maxMessageLength) : 'the handler threw a value that is not an Error'
  const failure: Failure = { code: coded?.code ?? 'handler_error', message }
  if (thrown instanceof PermanentError || (thrown instanceof AppError && thrown.permanent)) failure.permanent = true
  const causes = [...new Set(errors.filter(isOfBaton).map(error => String(error.code)))]
  if (causes.length > 0) failure.causes = causes.slice(0, maxCauses)
  return failure
}

function isOfBaton(error: Error): error is Error & { code: unknown } {
  // Compare the name instead of using instanceof: the client is bundled separately, so there are several BatonError
  // classes.
  return error instanceof RefusedError || isRefusal(error) || error.name === 'BatonError'
}

/** Returns an error, its chain of causes, and the members of an AggregateError. */
function listCauses(thrown: unknown): Error[] {
  const errors = new Set([thrown])
  // The loop also visits what it adds to the set.
  for (const error of errors) {
    if (!(error instanceof Error) || errors.size > maxErrorsVisited) continue
    errors.add(error.cause)
    if (error instanceof AggregateError) for (const member of error.errors) errors.add(member)
  }
  return [...errors].filter(error => error instanceof Error)
}
