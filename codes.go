package baton

import "github.com/baton-cluster/baton/internal/wire"

// Code identifies the outcome of a request, and never changes meaning.
type Code int32

// String returns the name that the command line and docs/reference/errors.md use, such as "unknown_session".
func (c Code) String() string { return wire.Code(c).Label() }

// Retryable reports whether the condition is temporary. The client library retries such requests
// itself. A second Session.Call is another request: after [CodeDeadlineExceeded], for example,
// both may take effect.
func (c Code) Retryable() bool { return wire.Code(c).Retryable() }

// The codes that applications handle. docs/reference/errors.md explains all codes.
const (
	// The request succeeded.
	CodeOK = Code(wire.Code_OK)

	// Code generated from internal/api/codes.yaml by make generate.
	// No such session: check the id, or open it.
	CodeUnknownSession = Code(wire.Code_UNKNOWN_SESSION)
	// The id is in use: resume it with its secret, or choose another id.
	CodeSessionExists = Code(wire.Code_SESSION_EXISTS)
	// The session was closed.
	CodeSessionClosed = Code(wire.Code_SESSION_CLOSED)
	// Nobody has used the session for its TTL.
	CodeSessionExpired = Code(wire.Code_SESSION_EXPIRED)
	// The secret is not the session's, or was replaced: get a new ticket.
	CodeBadSecret = Code(wire.Code_BAD_SECRET)
	// The client was away for long, or the session was restored. The outcomes of unanswered calls are unknown: resume the session.
	CodeClientGone = Code(wire.Code_CLIENT_GONE)
	// Another client took over the session, or its place in a full room.
	CodeDisplaced = Code(wire.Code_DISPLACED)
	// The client must first attach, or acknowledge replies.
	CodeNotAttached = Code(wire.Code_NOT_ATTACHED)
	// The caller gave up before the handler had returned.
	CodeCancelled = Code(wire.Code_CANCELLED)
	// A client does not take its pushes.
	CodeOutboxFull = Code(wire.Code_OUTBOX_FULL)
	// A field is wrong; the message names it.
	CodeBadRequest = Code(wire.Code_BAD_REQUEST)
	// Too long, empty, or not printable UTF-8; or an id that is reserved for logins.
	CodeBadSessionID = Code(wire.Code_BAD_SESSION_ID)
	// See limits.md.
	CodeValueTooLarge = Code(wire.Code_VALUE_TOO_LARGE)
	CodeStateTooLarge = Code(wire.Code_STATE_TOO_LARGE)
	CodeFrameTooLarge = Code(wire.Code_FRAME_TOO_LARGE)
	CodeReplyTooLarge = Code(wire.Code_REPLY_TOO_LARGE)
	// All sessions together reached the disk budget, or the disks are nearly full: close sessions, or see baton status.
	CodeBudgetExceeded = Code(wire.Code_BUDGET_EXCEEDED)
	// Too many connections, sessions, streams or requests.
	CodeTooMany = Code(wire.Code_TOO_MANY)
	CodeBadKey  = Code(wire.Code_BAD_KEY)
	// The server has no handler of this name.
	CodeUnknownMethod = Code(wire.Code_UNKNOWN_METHOD)
	// The method may write: use Call, not Query. Or the client is a listener, which may only query.
	CodeNotReadOnly = Code(wire.Code_NOT_READ_ONLY)
	// The handler has failed with an error that is no AppError. Only backends, internal callers and the log get its text.
	CodeHandlerError = Code(wire.Code_HANDLER_ERROR)
	// The handler panicked, and the stack is in the log of the node; or three nodes ended while it ran.
	CodeHandlerPanic = Code(wire.Code_HANDLER_PANIC)
	// The application refused with a code of its own, which begins the message: compare it with baton.AppCode.
	CodeApplicationError = Code(wire.Code_APPLICATION_ERROR)
	CodeTokenUsed        = Code(wire.Code_TOKEN_USED)
	CodeTokenExpired     = Code(wire.Code_TOKEN_EXPIRED)
	// The address belongs to another cluster, or the cluster was restored: resume the session.
	CodeWrongCluster = Code(wire.Code_WRONG_CLUSTER)
	// The client's credentials do not allow this, or the certificate; the message says why.
	CodeNotAuthorised = Code(wire.Code_NOT_AUTHORISED)
	// No node answered, or there is no quorum.
	CodeUnavailable = Code(wire.Code_UNAVAILABLE)
	// The node has too much work.
	CodeOverloaded = Code(wire.Code_OVERLOADED)
	// The deadline passed. A call may have taken effect, or may still: repeat it with its idempotency key.
	CodeDeadlineExceeded = Code(wire.Code_DEADLINE_EXCEEDED)
	// A fault of Baton: please report it with baton debug.
	CodeInternal = Code(wire.Code_INTERNAL)
	// The client was away for more than a minute, or the session was restored: open a new stream.
	CodeStreamLost = Code(wire.Code_STREAM_LOST)
	// The stream has closed, or you have ended your messages, so nothing more can be sent.
	CodeStreamEnded = Code(wire.Code_STREAM_ENDED)
	// Too many messages waited for the client: open a new stream, and read it without pausing.
	CodeStreamTooSlow = Code(wire.Code_STREAM_TOO_SLOW)
	// The user, the session's opener or the API token is at its quota: delete data, or close sessions.
	CodeQuotaExceeded = Code(wire.Code_QUOTA_EXCEEDED)
	// The client's permission does not include this, or the method is internal.
	CodePermissionDenied = Code(wire.Code_PERMISSION_DENIED)
	// An operator or a backend has revoked the credentials: log in again.
	CodeRevoked = Code(wire.Code_REVOKED)
	// The client's credentials name another user than at first, or the client has called logOut: use a new client, or call logIn.
	CodeLoggedOut = Code(wire.Code_LOGGED_OUT)
	// A payload or a stored value does not fit its declared type, or the SDK has refused a value.
	CodeBadPayload = Code(wire.Code_BAD_PAYLOAD)
	// Too many messages wait for a receiver. Call again later.
	CodeInboxFull = Code(wire.Code_INBOX_FULL)
	// The session already has this task: wait, cancel it, or use another key.
	CodeTaskRunning = Code(wire.Code_TASK_RUNNING)
	// The task was cancelled, or a later attempt has begun.
	CodeTaskSuperseded = Code(wire.Code_TASK_SUPERSEDED)
	// The last attempt of a task timed out, or its node was lost.
	CodeTaskLost = Code(wire.Code_TASK_LOST)
	// The handler exceeded the server's time limit. Move slow work to a task.
	CodeHandlerTimeout = Code(wire.Code_HANDLER_TIMEOUT)
	// No node runs a build that can read the session's state version: start one.
	CodeStateTooNew = Code(wire.Code_STATE_TOO_NEW)
	// The upgrade hook or migrate has failed, and is retried: see the owner's log.
	CodeUpgradeFailed = Code(wire.Code_UPGRADE_FAILED)
	// A handler that writes used node.Call, Push or CloseSession. Use tx.Send, or call from a task.
	CodeBlockingCall = Code(wire.Code_BLOCKING_CALL)
	// The body is larger than the limit in the message.
	CodeRequestTooLarge = Code(wire.Code_REQUEST_TOO_LARGE)
	// The session has another version than your update requires: read it again. Or the site accepts no import. Or a revocation holds, but may have left logins: repeat it.
	CodeConditionFailed = Code(wire.Code_CONDITION_FAILED)
	// No app serves the session's type at its owner. Check the id, start the app, and let it reach every node.
	CodeNoApp = Code(wire.Code_NO_APP)
	// Four apps were lost or blocked while they ran this request: see the app's log.
	CodeAppCrashed = Code(wire.Code_APP_CRASHED)
	// The session has too many collections or items: delete some, or raise session-items.
	CodeCollectionsFull = Code(wire.Code_COLLECTIONS_FULL)
	// One run of a handler has read or changed as many items as it may. Continue in another call, or read in a task.
	CodeTooManyItems = Code(wire.Code_TOO_MANY_ITEMS)
	// A task has used steps in a way that cannot be replayed. The message shows the right code.
	CodeStepMisuse = Code(wire.Code_STEP_MISUSE)
	// The wait has a value already or has timed out, or its task is not running.
	CodeWaitEnded = Code(wire.Code_WAIT_ENDED)
	// The task cannot go on, or an operator has discarded it.
	CodeTaskHeld = Code(wire.Code_TASK_HELD)
	// The task is in another wait: repeat the call later.
	CodeOtherWait = Code(wire.Code_OTHER_WAIT)

	// End of the generated part.
)
