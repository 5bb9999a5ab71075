// The errors with which the SDK refuses what it would refuse again. Their code is one that ends a task.

/** Refuses a value, a key or a name. */
export class InvalidValueError extends TypeError {
  readonly code = 'bad_payload'

  /** The caller of the handler gets `summary`, so that must not quote the value or its keys. The log gets `message`. */
  constructor(
    message: string,
    readonly summary = message,
  ) {
    super(message)
  }
}

/** Refuses what exceeds a fixed limit. */
export class LimitError extends RangeError {
  readonly code = 'bad_payload'
}

export function isRefusal(error: unknown): error is InvalidValueError | LimitError {
  return error instanceof InvalidValueError || error instanceof LimitError
}
