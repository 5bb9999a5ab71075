// Helpers that recognize and create errors by the fields of a BatonError. They avoid the class itself, because the Yjs
// provider must not import the client's code at run time.
import type { BatonError } from '../client.js'

export const codeOf = (error: unknown): string => String((error as BatonError | undefined)?.code)
export const appCodeOf = (error: unknown): string | undefined => (error as BatonError | undefined)?.appCode

/**
 * Returns an error for a problem that the page detects itself. It has the same fields as an `application_error` from
 * the app.
 */
export function refusal(appCode: string, message: string, retryable = false): Error {
  return Object.assign(new Error(message), { code: 'application_error', appCode, retryable })
}
