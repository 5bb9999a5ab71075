package handler

import (
	"errors"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// PermanentRefusals lists the codes that hold a task, or end it if its attempts are limited. Each says that the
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

// ErrRefusal is the cause of an application error with which an app has only passed on a refusal by Baton.
var ErrRefusal = errors.New("the error is a refusal by Baton")

// HasCode reports whether err is or wraps an error with one of the codes.
func HasCode(err error, codes ...wire.Code) bool {
	return slices.ContainsFunc(codes, func(c wire.Code) bool { return errors.Is(err, &wire.Error{Code: c}) })
}

// NeedsOtherCode reports whether err is or wraps a refusal that the same code would meet again.
func NeedsOtherCode(err error) bool {
	return HasCode(err, PermanentRefusals...) || HasCode(err, wire.Code_UNKNOWN_METHOD)
}

// IsDecision reports whether the application has made err to end its work: it is permanent or has the
// application's own code, and is no refusal by Baton.
func IsDecision(err error) bool {
	isOwnCode := wire.AsError(err).App() != "" && !errors.Is(err, ErrRefusal)
	return (isOwnCode || errors.As(err, new(PermanentError))) && !NeedsOtherCode(err)
}

// IsUntimelyAnswer reports whether a handler has failed because it has resolved a wait in which its task is not. The sender of a
// message learns of that, as a caller does. Other work has nobody to tell, so it is retried and listed.
func IsUntimelyAnswer(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.Code_WAIT_ENDED || code == wire.Code_OTHER_WAIT
}
