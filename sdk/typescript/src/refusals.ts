// The errors that the SDK throws for invalid arguments. They have the code `bad_payload`. A task that fails with this
// code is not retried, because it would fail again.

/** Thrown for an invalid value, key or name. */
export class InvalidValueError extends TypeError {
  readonly code = 'bad_payload'

  /**
   * `message` goes to the app's log. `summary` goes to the handler's caller, so it must not quote the value or its
   * keys.
   */
  constructor(
    message: string,
    readonly summary = message,
  ) {
    super(message)
  }
}

/** Thrown when a size or a count exceeds a fixed limit. */
export class LimitError extends RangeError {
  readonly code = 'bad_payload'
}

export function isRefusal(error: unknown): error is InvalidValueError | LimitError {
  return error instanceof InvalidValueError || error instanceof LimitError
}
