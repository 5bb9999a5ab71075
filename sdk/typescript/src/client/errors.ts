/**
 * The error of a failed request: the cluster or a handler has refused it, no node was reachable, or it has timed out.
 */
export class BatonError extends Error {
  override name = 'BatonError'
  /** One of Baton's codes, such as `unknown_session`; see docs/reference/errors.md. */
  readonly code: string
  /** The code of the handler's AppError, if `code` is `application_error`. */
  readonly appCode: string | undefined
  /** The HTTP status, or 0 if there was no HTTP response. */
  readonly status: number
  /**
   * Whether a retry is safe and may succeed. If `idempotencyKey` is set, the request may have taken effect already, so
   * pass that key with the retry.
   */
  readonly retryable: boolean
  /** How long to wait before a retry, if the cluster has refused the request with `overloaded`. It is 0 otherwise. */
  readonly retryAfterMs: number
  /**
   * The idempotency key with which the failed request was sent. Pass it with a retry, so that the request takes effect
   * at most once. Set only for writes that went over HTTP.
   */
  idempotencyKey: string | undefined

  constructor(
    code: string,
    message: string,
    details: { appCode?: string; status?: number; retryable?: boolean; retryAfterMs?: number; cause?: unknown } = {},
  ) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause })
    this.code = code
    this.appCode = details.appCode
    this.status = details.status ?? 0
    this.retryable = details.retryable ?? false
    this.retryAfterMs = details.retryAfterMs ?? 0
  }
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof BatonError && codes.includes(error.code)
}

// The names of the error codes that reach clients. Each key is the number of the first name in its string, and the
// following names count up from there. docs/protocol.json lists all codes.
const codes: Record<number, string> = {
  0: 'ok unknown_session session_exists session_closed session_expired bad_secret client_gone displaced not_attached open_too_late',
  20: 'not_owner no_owner owner_valid stale_epoch stale_incarnation frozen moved',
  40: 'seq_mismatch reply_gone reply_cache_full cancelled outbox_full',
  60: 'bad_request bad_session_id value_too_large state_too_large frame_too_large reply_too_large budget_exceeded too_many bad_key',
  80: 'unknown_method not_read_only handler_error handler_panic application_error',
  111: 'token_unknown token_used token_expired token_revoked token_wrong_session',
  145: 'wrong_cluster',
  147: 'wrong_version name_in_use not_authorised',
  160: 'unavailable not_leader retry shutting_down overloaded deadline_exceeded internal',
  200: 'stream_lost',
  202: 'stream_ended stream_too_slow',
  223: 'connection_full',
  340: 'quota_exceeded permission_denied revoked logged_out',
  350: 'bad_payload inbox_full task_running task_superseded task_lost handler_timeout',
  361: 'state_too_new upgrade_failed',
  381: 'too_many_keys',
  400: 'no_app app_crashed',
  420: 'collections_full too_many_items',
  440: 'step_misuse wait_ended task_held other_wait',
  460: 'upgrade_not_final',
}
const names = new Map(
  Object.entries(codes).flatMap(([first, run]) => run.split(' ').map((name, i) => [Number(first) + i, name] as const)),
)

/** The error codes which say that the session, or the client's access to it, has ended. */
export const endCodes = [
  'unknown_session',
  'session_closed',
  'session_expired',
  'bad_secret',
  'revoked',
  'logged_out',
  'state_too_new',
]
/** The error codes with which a node rejects a token. */
export const tokenCodes = ['token_unknown', 'token_used', 'token_expired', 'token_wrong_session', 'not_authorised']
/** The error codes with which a node or the application denies a user access. */
export const refusalCodes = [...tokenCodes, 'permission_denied', 'application_error']
/** The error codes which say that the session has forgotten this client, and with it the outcomes of its calls. */
export const goneCodes = ['client_gone', 'displaced']
/**
 * The error codes after which the client must reconnect to the session, which may now be on another node, before it
 * retries the request.
 */
export const elsewhereCodes = [
  'not_attached',
  'not_owner',
  'no_owner',
  'stale_epoch',
  'stale_incarnation',
  'moved',
  'unavailable',
  'shutting_down',
]
/** The error codes for a limit that may stay exceeded for a long time. The client retries these only a few times. */
export const fullCodes = ['outbox_full', 'budget_exceeded', 'too_many']
/** The error codes after which the same request may succeed later. */
export const againCodes = [
  ...elsewhereCodes,
  ...fullCodes,
  'frozen',
  'seq_mismatch',
  'reply_cache_full',
  'not_leader',
  'retry',
  'overloaded',
  'deadline_exceeded',
  'connection_full',
  'too_many_keys',
  'no_app',
]

/** Converts the numeric error code and the message in a node's frame to a BatonError. */
export function errorOf(frame: { code: number; message: string; retryAfterMs?: number }): BatonError {
  const code = names.get(frame.code) ?? `code_${frame.code}`
  const [, appCode, text] = (code === 'application_error' && /^([^:]*)(?:: (.*))?$/s.exec(frame.message)) || []
  return new BatonError(code, text ?? frame.message, {
    appCode,
    retryable: code === 'quota_exceeded' || againCodes.includes(code),
    retryAfterMs: frame.retryAfterMs,
  })
}
