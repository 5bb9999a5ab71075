package baton

import (
	"errors"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Error is an error with a code. Every error that Baton returns, except a [GapError], has one in
// its chain: get it with errors.As, or test it with errors.Is and one of the Err values, or with
// [CodeOf]. Never compare its text.
//
// If a request ends because its context has ended, the error also matches [context.Canceled] or
// [context.DeadlineExceeded]. That holds for the packages server and admin too.
type Error struct {
	Code    Code
	Message string // for people
	// Leader is the leader's management address, if a node that does not lead refused a
	// request of package admin and knows the address.
	Leader string
	// RetryAfter is how long to wait before you call the session again, if a call or query
	// has failed with CodeOverloaded. Such a call has not run. It is 0 otherwise.
	RetryAfter time.Duration
	// Cause is the underlying error in this process, for example an *os.PathError, or nil.
	// It is not sent over the network.
	Cause error
}

func init() {
	wire.AsPublic = func(e *wire.Error, target any) bool {
		t, ok := target.(**Error)
		if ok {
			*t = &Error{Code: Code(e.Code), Message: e.Message, Leader: e.Leader, RetryAfter: e.RetryAfter, Cause: e.Cause}
		}
		return ok
	}
}

func (e *Error) internal() *wire.Error {
	return &wire.Error{Code: wire.Code(e.Code), Message: e.Message, Leader: e.Leader, RetryAfter: e.RetryAfter, Cause: e.Cause}
}

// Error returns the name of the code and the message.
func (e *Error) Error() string { return e.internal().Error() }

// Unwrap returns the Cause.
func (e *Error) Unwrap() error { return e.Cause }

// Is reports whether target is an Error with the same code. If target is an [AppError], the
// application's codes must be equal too.
func (e *Error) Is(target error) bool { return e.internal().Is(target) }

// As lets Baton's own packages read the code of an Error that an application returns.
func (e *Error) As(target any) bool {
	t, ok := target.(**wire.Error)
	if ok {
		*t = e.internal()
	}
	return ok
}

// Errors that programs branch on.
var (
	ErrUnknownSession = &Error{Code: CodeUnknownSession}
	ErrSessionExists  = &Error{Code: CodeSessionExists}
	ErrSessionClosed  = &Error{Code: CodeSessionClosed}
	ErrSessionExpired = &Error{Code: CodeSessionExpired}
	ErrBadSecret      = &Error{Code: CodeBadSecret}
	// ErrNotAuthorised refuses, for example, a client that may not open sessions.
	ErrNotAuthorised = &Error{Code: CodeNotAuthorised}
	// ErrPermissionDenied refuses a request that the client's Permission does not include.
	ErrPermissionDenied = &Error{Code: CodePermissionDenied}
	// ErrRevoked ends the session of a client that was disconnected, and refuses its credentials.
	ErrRevoked = &Error{Code: CodeRevoked}
	// ErrLoggedOut ends a session whose new credentials name another user than its first credentials.
	ErrLoggedOut = &Error{Code: CodeLoggedOut}
	// ErrTokenExpired refuses credentials that have expired.
	ErrTokenExpired = &Error{Code: CodeTokenExpired}
	ErrDisplaced    = &Error{Code: CodeDisplaced}
	// ErrWrongCluster ends a session whose cluster was restored from a backup: the latest writes
	// may be missing. Client.Resume continues with the restored state.
	ErrWrongCluster = &Error{Code: CodeWrongCluster}
	// ErrTooMany refuses, for example, one more client of a shared session.
	ErrTooMany          = &Error{Code: CodeTooMany}
	ErrDeadlineExceeded = &Error{Code: CodeDeadlineExceeded}
	ErrUnavailable      = &Error{Code: CodeUnavailable}
	ErrOverloaded       = &Error{Code: CodeOverloaded}
	ErrStateTooLarge    = &Error{Code: CodeStateTooLarge}
	ErrValueTooLarge    = &Error{Code: CodeValueTooLarge}
	// ErrStateTooNew ends or refuses a session whose state version no active node can read. Client.Resume
	// continues once such a node runs.
	ErrStateTooNew = &Error{Code: CodeStateTooNew}
	// ErrUpgradeFailed refuses calls and queries while the application's upgrade hook fails.
	ErrUpgradeFailed = &Error{Code: CodeUpgradeFailed}
	// ErrStreamLost ends a stream whose client was away for a minute, or whose session was restored.
	ErrStreamLost = &Error{Code: CodeStreamLost}
	// ErrStreamTooSlow ends a stream whose client has left too many messages unread.
	ErrStreamTooSlow = &Error{Code: CodeStreamTooSlow}
	// ErrStreamEnded refuses a message for a stream that has closed.
	ErrStreamEnded = &Error{Code: CodeStreamEnded}
)

// AppError returns an error with a code of your application's own, for example
// "insufficient_funds", and a text for people, which may be empty. A handler that returns
// it, or an error that wraps it, refuses the call. The client compares the code, with
// errors.Is or AppCode, also when the call was retried:
//
//	var ErrFunds = baton.AppError("insufficient_funds", "") // in a package that both import
//
//	return nil, fmt.Errorf("%w: you have %d", ErrFunds, have) // in the handler
//
//	if errors.Is(err, ErrFunds) { // at the client
//
// A code has 1 to 64 letters, digits, and any of "_.-"; AppError panics otherwise.
func AppError(code, text string) *Error {
	if !wire.ValidAppCode(code) {
		panic(fmt.Sprintf("baton: AppError: invalid code %q: use 1 to %d letters, digits, or any of _.-", code, wire.AppCodeBytesMax))
	}
	return &Error{Code: CodeApplicationError, Message: wire.AppError(code, text).Message}
}

// AppCode returns the application's own code of the first Error in err's chain, "" if it has
// none.
func AppCode(err error) string {
	if e := (*wire.Error)(nil); errors.As(err, &e) {
		return e.App()
	}
	return ""
}

// CodeOf returns the code of the first Error in err's chain, [CodeOK] for nil and
// [CodeInternal] for a chain without one.
func CodeOf(err error) Code { return Code(wire.CodeOf(err)) }
