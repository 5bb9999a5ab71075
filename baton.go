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

// Error is every typed refusal. Compare codes: errors.Is with one of the Err
// values, or CodeOf. Never compare the text.
type Error = wire.Error

// Code names an outcome and never changes meaning.
type Code = wire.Code

// Errors that programs branch on.
var (
	ErrUnknownSession = &Error{Code: wire.Code_UNKNOWN_SESSION}
	ErrSessionExists  = &Error{Code: wire.Code_SESSION_EXISTS}
	ErrSessionClosed  = &Error{Code: wire.Code_SESSION_CLOSED}
	ErrSessionExpired = &Error{Code: wire.Code_SESSION_EXPIRED}
	ErrBadSecret      = &Error{Code: wire.Code_BAD_SECRET}
	// ErrNotAuthorised refuses, for example, a client that may not open sessions.
	ErrNotAuthorised = &Error{Code: wire.Code_NOT_AUTHORISED}
	// ErrPermissionDenied refuses a request that the client's Permission does not include.
	ErrPermissionDenied = &Error{Code: wire.Code_PERMISSION_DENIED}
	// ErrRevoked ends the session of a client that was disconnected, and refuses its credentials.
	ErrRevoked = &Error{Code: wire.Code_REVOKED}
	// ErrTokenExpired refuses credentials that have expired.
	ErrTokenExpired = &Error{Code: wire.Code_TOKEN_EXPIRED}
	ErrDisplaced    = &Error{Code: wire.Code_DISPLACED}
	// ErrWrongCluster ends a session whose cluster was restored from a backup: the latest writes
	// may be missing. Client.Resume goes on with what is left.
	ErrWrongCluster = &Error{Code: wire.Code_WRONG_CLUSTER}
	// ErrTooMany refuses, for example, one more client of a shared session.
	ErrTooMany          = &Error{Code: wire.Code_TOO_MANY}
	ErrDeadlineExceeded = &Error{Code: wire.Code_DEADLINE_EXCEEDED}
	ErrUnavailable      = &Error{Code: wire.Code_UNAVAILABLE}
	ErrStateTooLarge    = &Error{Code: wire.Code_STATE_TOO_LARGE}
	ErrValueTooLarge    = &Error{Code: wire.Code_VALUE_TOO_LARGE}
	// ErrStreamLost and ErrStreamMoved end byte streams that could not go along
	// with their session.
	ErrStreamLost  = &Error{Code: wire.Code_STREAM_LOST}
	ErrStreamMoved = &Error{Code: wire.Code_STREAM_MOVED}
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
		panic(fmt.Sprintf("baton: AppError: %q is no code: use 1 to %d letters, digits, or any of _.-", code, wire.AppCodeBytesMax))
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

// CodeOf returns the code of the first Error in err's chain, OK for nil and
// INTERNAL for a chain without one.
func CodeOf(err error) Code { return wire.CodeOf(err) }
