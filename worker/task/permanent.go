package task

import (
	"errors"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// PermanentRefusals lists the codes that end a task without a further attempt, and hold a workflow. Each says that the
// request itself is wrong or too large, so the next attempt would repeat the work only to be refused again.
//
// A code is not listed if time, an operator or a deploy can remove its cause, as with a quota, a full disk, a lost owner,
// an unknown method or a session that does not exist. That includes COLLECTIONS_FULL, whose limit is a setting, but not
// STATE_TOO_LARGE, whose limit is fixed.
var PermanentRefusals = []wire.Code{
	wire.Code_BAD_KEY,
	wire.Code_BAD_PAYLOAD,
	wire.Code_BAD_REQUEST,
	wire.Code_BAD_SESSION_ID,
	wire.Code_BLOCKING_CALL,
	wire.Code_FRAME_TOO_LARGE,
	wire.Code_IDEMPOTENCY_KEY_REUSED,
	wire.Code_NOT_READ_ONLY,
	wire.Code_REPLY_TOO_LARGE,
	wire.Code_REQUEST_TOO_LARGE,
	wire.Code_STATE_TOO_LARGE,
	wire.Code_STEP_MISUSE,
	wire.Code_STREAM_ENDED,
	wire.Code_TOO_MANY_ITEMS,
	wire.Code_VALUE_TOO_LARGE,
	wire.Code_WAIT_ENDED,
}

// ErrRefusal is the cause of an application error with which an app's task has only passed on a refusal by Baton.
var ErrRefusal = errors.New("the error is a refusal by Baton")

// isPermanent reports whether an attempt's error is or wraps a handler.PermanentError or a permanent refusal.
func isPermanent(err error) bool {
	return errors.As(err, new(handler.PermanentError)) || hasCode(err, PermanentRefusals...)
}

// hasCode reports whether err is or wraps an error with one of the codes.
func hasCode(err error, codes ...wire.Code) bool {
	return slices.ContainsFunc(codes, func(c wire.Code) bool { return errors.Is(err, &wire.Error{Code: c}) })
}

// needsOtherCode reports whether err is or wraps a refusal that the same code would meet again.
func needsOtherCode(err error) bool {
	return hasCode(err, PermanentRefusals...) || hasCode(err, wire.Code_UNKNOWN_METHOD)
}

// isDecision reports whether the application has made err to end a step or a workflow: it is permanent or has the
// application's own code, and is no refusal by Baton.
func isDecision(err error) bool {
	isOwnCode := wire.AsError(err).App() != "" && !errors.Is(err, ErrRefusal)
	return (isOwnCode || isPermanent(err)) && !needsOtherCode(err)
}
