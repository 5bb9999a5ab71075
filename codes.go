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

	// The session is missing, or has ended for this client.
	CodeUnknownSession = Code(wire.Code_UNKNOWN_SESSION)
	CodeSessionExists  = Code(wire.Code_SESSION_EXISTS)
	CodeSessionClosed  = Code(wire.Code_SESSION_CLOSED)
	CodeSessionExpired = Code(wire.Code_SESSION_EXPIRED)
	CodeClientGone     = Code(wire.Code_CLIENT_GONE)
	CodeDisplaced      = Code(wire.Code_DISPLACED)
	CodeNotAttached    = Code(wire.Code_NOT_ATTACHED)
	CodeWrongCluster   = Code(wire.Code_WRONG_CLUSTER)

	// Access was refused.
	CodeBadSecret        = Code(wire.Code_BAD_SECRET)
	CodeNotAuthorised    = Code(wire.Code_NOT_AUTHORISED)
	CodePermissionDenied = Code(wire.Code_PERMISSION_DENIED)
	CodeRevoked          = Code(wire.Code_REVOKED)
	CodeLoggedOut        = Code(wire.Code_LOGGED_OUT)
	CodeTokenExpired     = Code(wire.Code_TOKEN_EXPIRED)
	CodeTokenUsed        = Code(wire.Code_TOKEN_USED)

	// The handler failed, or did not run.
	CodeApplicationError = Code(wire.Code_APPLICATION_ERROR)
	CodeHandlerError     = Code(wire.Code_HANDLER_ERROR)
	CodeHandlerPanic     = Code(wire.Code_HANDLER_PANIC)
	CodeUnknownMethod    = Code(wire.Code_UNKNOWN_METHOD)
	CodeNotReadOnly      = Code(wire.Code_NOT_READ_ONLY)
	CodeCancelled        = Code(wire.Code_CANCELLED)
	CodeBadPayload       = Code(wire.Code_BAD_PAYLOAD)
	CodeBlockingCall     = Code(wire.Code_BLOCKING_CALL)
	CodeHandlerTimeout   = Code(wire.Code_HANDLER_TIMEOUT)
	CodeNoApp            = Code(wire.Code_NO_APP)
	CodeAppCrashed       = Code(wire.Code_APP_CRASHED)

	// The session has another user or version than a back end's update requires.
	CodeConditionFailed = Code(wire.Code_CONDITION_FAILED)

	// A task cannot start or continue.
	CodeTaskRunning    = Code(wire.Code_TASK_RUNNING)
	CodeTaskSuperseded = Code(wire.Code_TASK_SUPERSEDED)
	CodeTaskLost       = Code(wire.Code_TASK_LOST)
	CodeTaskHeld       = Code(wire.Code_TASK_HELD)
	CodeOtherWait      = Code(wire.Code_OTHER_WAIT)
	CodeStepMisuse     = Code(wire.Code_STEP_MISUSE)
	CodeWaitEnded      = Code(wire.Code_WAIT_ENDED)

	// No node can read the session's state version, or the state could not be upgraded.
	CodeStateTooNew   = Code(wire.Code_STATE_TOO_NEW)
	CodeUpgradeFailed = Code(wire.Code_UPGRADE_FAILED)

	// The request is invalid, or exceeds a limit.
	CodeInboxFull      = Code(wire.Code_INBOX_FULL)
	CodeBadRequest     = Code(wire.Code_BAD_REQUEST)
	CodeBadSessionID   = Code(wire.Code_BAD_SESSION_ID)
	CodeBadKey         = Code(wire.Code_BAD_KEY)
	CodeValueTooLarge  = Code(wire.Code_VALUE_TOO_LARGE)
	CodeStateTooLarge  = Code(wire.Code_STATE_TOO_LARGE)
	CodeReplyTooLarge  = Code(wire.Code_REPLY_TOO_LARGE)
	CodeFrameTooLarge  = Code(wire.Code_FRAME_TOO_LARGE)
	CodeQuotaExceeded  = Code(wire.Code_QUOTA_EXCEEDED)
	CodeBudgetExceeded = Code(wire.Code_BUDGET_EXCEEDED)
	CodeOutboxFull     = Code(wire.Code_OUTBOX_FULL)

	// A limit of collections is reached: that of the session, or that of one run of a handler.
	CodeCollectionsFull = Code(wire.Code_COLLECTIONS_FULL)
	CodeTooManyItems    = Code(wire.Code_TOO_MANY_ITEMS)
	CodeTooMany         = Code(wire.Code_TOO_MANY)

	// The cluster did not complete the request.
	CodeDeadlineExceeded = Code(wire.Code_DEADLINE_EXCEEDED)
	CodeUnavailable      = Code(wire.Code_UNAVAILABLE)
	CodeOverloaded       = Code(wire.Code_OVERLOADED)
	CodeInternal         = Code(wire.Code_INTERNAL)

	// A stream has ended.
	CodeStreamEnded   = Code(wire.Code_STREAM_ENDED)
	CodeStreamLost    = Code(wire.Code_STREAM_LOST)
	CodeStreamTooSlow = Code(wire.Code_STREAM_TOO_SLOW)
)
