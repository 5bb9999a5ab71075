package handler

import (
	"errors"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// ErrorBytesMax bounds the text of a handler's error, which is committed and cached like a reply.
const ErrorBytesMax = 4 << 10

// The errors of a write beyond a limit, whether a Tx or the log refuses it.
var (
	ErrBadKey        = wire.Errorf(wire.Code_BAD_KEY, "a key has 1 to %d bytes of UTF-8", wire.KeyBytesMax)
	ErrValueTooLarge = wire.Errorf(wire.Code_VALUE_TOO_LARGE, "a value has at most %d bytes", wire.ValueBytesMax)
	ErrStateTooLarge = wire.Errorf(
		wire.Code_STATE_TOO_LARGE,
		"a session's state has at most %d bytes: delete keys first",
		wire.StateBytesMax,
	)
)

var errEnded = wire.Errorf(wire.Code_BAD_REQUEST, "the handler has returned: it must not keep its transaction")

// ErrTimeLimit is the outcome of a handler that has exceeded the server's time limit. The worker enforces that limit, except
// for the handlers of apps.
var ErrTimeLimit error = wire.Errorf(wire.Code_HANDLER_TIMEOUT, "the handler exceeded the server's time limit; nothing was changed")

// ErrNoFailureHook is the outcome of a failure hook that the application does not have.
var ErrNoFailureHook error = wire.Errorf(wire.Code_UNKNOWN_METHOD, "the application has no hook for this failure")

// NotRunError is the result of Application.Invoke for a request that must run again later. Nothing is
// committed. A node that waits for the request gets Err, which must have a retryable code.
type NotRunError struct{ Err error }

func (e NotRunError) Error() string { return e.Err.Error() }

// PermanentError wraps an error of an alarm or a task that must not be retried.
type PermanentError struct{ Err error }

func (e PermanentError) Error() string { return e.Err.Error() }
func (e PermanentError) Unwrap() error { return e.Err }

// ErrorReply returns the reply that records a handler's error.
func ErrorReply(err error) *wire.Reply {
	code, text := ClassifyError(err)
	return &wire.Reply{Code: code, Message: text}
}

// ReplyError is the inverse of ErrorReply. It returns nil for a reply without an error.
func ReplyError(r *wire.Reply) error {
	if r.GetCode() == wire.Code_OK {
		return nil
	}
	return &wire.Error{Code: r.GetCode(), Message: r.GetMessage()}
}

// ClassifyError returns the code and text of a handler's error. An untyped error is HANDLER_ERROR.
func ClassifyError(err error) (wire.Code, string) {
	code, text := wire.Code_HANDLER_ERROR, err.Error()
	var typed *wire.Error
	if errors.As(err, &typed) && typed.Code != wire.Code_OK {
		code, text = typed.Code, typed.Message
		if app := typed.App(); app != "" { // keep the text of the wrapping errors
			text = wire.AppError(app, strings.TrimPrefix(strings.TrimPrefix(err.Error(), app), ": ")).Message
		}
	}
	return code, TruncateText(text)
}

// TruncateText shortens an application's text and makes it valid UTF-8, as the log's
// format requires.
func TruncateText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), ErrorBytesMax)], "")
}

// ErrNeedsUpgrade is the result of Application.Invoke and of Application.Query if the session's app has a newer state
// version. The worker then runs the upgrade hook with Call.InApp, and after that the request again.
var ErrNeedsUpgrade error = NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the session's state is being migrated: retry")}

// ErrUpgraded is the result of an Authorizer that has had the session upgraded, so that its view is out of date.
var ErrUpgraded error = wire.Errorf(wire.Code_NO_APP, "the session's state version differs from that of this node's apps: retry")
