// A provider does not import the client, so it knows a BatonError only by its fields.
import type { BatonError } from '../client.js'

export const codeOf = (error: unknown): string => String((error as BatonError | undefined)?.code)
export const appCodeOf = (error: unknown): string | undefined => (error as BatonError | undefined)?.appCode

/** Returns a refusal that the page has found itself, in the form that the app's refusals have. */
export function refusal(appCode: string, message: string, retryable = false): Error {
  return Object.assign(new Error(message), { code: 'application_error', appCode, retryable })
}
