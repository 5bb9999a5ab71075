// Decides which failures of an answer are retried, and which error text pages see. Each retry calls the model again,
// and costs money.
import { AppError, PermanentError } from '../../index.js'
import { fullCodes, TooLargeError } from '../files.js'

/** A failure after which the answer's task is retried, because the next attempt may get further. */
export class TransientError extends Error {
  override name = 'TransientError'
}

/** The model's response was cut off before it was complete. */
export class BrokenResponseError extends TransientError {
  override name = 'BrokenResponseError'
}

export const failedText = 'The answer has failed.'

const refusalCodes = ['bad_payload', 'value_too_large', 'request_too_large', 'too_many_items']

/** Converts the error of a failed write to the session into the error that the answer's task throws. */
export function toWriteFailure(cause: unknown): Error {
  const { code, message } = cause as AppError
  if (fullCodes.includes(code))
    return new AppError(code, 'The chat has no room for the answer. Delete messages, or begin a new chat.', { cause })
  return new (refusalCodes.includes(code) ? PermanentError : TransientError)(`the answer was not saved: ${message}`, {
    cause,
  })
}

export function isNetworkError(error: any): boolean {
  for (let depth = 0; error && depth < 8; depth++) {
    if (error.isRetryable === true || /^(ECONN|ETIMEDOUT|EPIPE|EAI_AGAIN|UND_ERR_)/.test(error.code)) return true
    if (error instanceof TypeError && /^(terminated|fetch failed)$/.test(error.message)) return true
    error = error.cause
  }
  return false
}

/** Wraps `cause` in a permanent error, so that the task is not retried. */
export function toPermanent(cause: unknown): Error {
  if (cause instanceof AppError) return new AppError(cause.code, cause.message, { permanent: true, cause })
  if (cause instanceof TooLargeError)
    return new AppError(cause.appCode, `The answer has failed, because ${cause.message}.`, { permanent: true, cause })
  return new PermanentError(cause instanceof Error ? cause.message : String(cause), { cause })
}

/**
 * Returns the text that pages show for a task's error. Only an AppError's message is shown; other errors get a generic
 * text.
 */
export function errorTextOf({ code, message }: { code: string; message: string }): string {
  return ['handler_error', 'task_lost', 'app_crashed'].includes(code) ? failedText : message || failedText
}
