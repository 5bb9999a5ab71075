// Package baton is the client of a Baton cluster: it opens and resumes sessions,
// finds their owner, follows them from node to node, and makes each call take
// effect once. It links nothing of the server.
//
// Package server runs a node inside a program of your own, package admin is the
// operator's API, and cli is the command line.
package baton

import (
	"errors"
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
)

// Error is the type of all errors that a cluster returns. Compare it with errors.Is and one of the
// Err values, or with [CodeOf], and never by its text. Its fields are:
//
//	Code    Code
//	Message string // for people
//	Leader  string // the leader's management address, if a node that does not lead knows it
type Error = wire.Error

// Errors that programs can test for with errors.Is.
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
	ErrStateTooLarge    = &Error{Code: CodeStateTooLarge}
	ErrValueTooLarge    = &Error{Code: CodeValueTooLarge}
	// ErrStreamLost and ErrStreamMoved end byte streams that could not follow
	// their session.
	ErrStreamLost  = &Error{Code: CodeStreamLost}
	ErrStreamMoved = &Error{Code: CodeStreamMoved}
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
	return wire.AppError(code, text)
}

// AppCode returns the application's own code of the first Error in err's chain, "" if it has
// none.
func AppCode(err error) string {
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.App()
	}
	return ""
}

// CodeOf returns the code of the first Error in err's chain, [CodeOK] for nil and
// [CodeInternal] for a chain without one.
func CodeOf(err error) Code { return wire.CodeOf(err) }
