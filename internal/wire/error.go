package wire

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Error is a typed error: a code that never changes meaning, and a message for people.
// Compare codes with CodeOf, or with errors.Is against an Error of the same code; never
// compare the text.
type Error struct {
	Code    Code
	Message string
	// Leader is the leader's management address, if the code is NOT_LEADER and the
	// responding node knows it.
	Leader string
	// RetryAfter is how long a caller should wait whose call was refused in an overload, or 0.
	RetryAfter time.Duration
	// Cause is the underlying error, or nil. It does not leave the process.
	Cause error
}

// Errorf returns an Error with a formatted message. The operand of a %w verb becomes its Cause.
func Errorf(code Code, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Code: code, Message: err.Error(), Cause: errors.Unwrap(err)}
}

// WithCause returns a copy of e with another Cause.
func (e *Error) WithCause(cause error) *Error {
	c := *e
	c.Cause = cause
	return &c
}

// Unwrap returns the Cause.
func (e *Error) Unwrap() error { return e.Cause }

// AsPublic implements errors.As for a target of type **baton.Error. Package baton sets it: this
// package cannot name the type without an import cycle.
var AsPublic = func(e *Error, target any) bool { return false }

// As lets applications see every Error as a *baton.Error.
func (e *Error) As(target any) bool { return AsPublic(e, target) }

func (e *Error) Error() string {
	if e.App() != "" {
		return e.Message
	}
	if e.Message == "" {
		return e.Code.Label()
	}
	return e.Code.Label() + ": " + e.Message
}

// Is reports whether target is an Error with the same code. If target has an
// application code, that must match too.
func (e *Error) Is(target error) bool {
	var t *Error
	return errors.As(target, &t) && t.Code == e.Code && (t.App() == "" || t.App() == e.App())
}

// App returns the application's own code of an APPLICATION_ERROR, or "". The code is
// the first word of the message, so it is sent and stored with the message.
func (e *Error) App() string {
	if e.Code != Code_APPLICATION_ERROR {
		return ""
	}
	code, _, _ := strings.Cut(e.Message, ":")
	if !ValidAppCode(code) {
		return ""
	}
	return code
}

// AppError returns an APPLICATION_ERROR. code must satisfy ValidAppCode.
func AppError(code, text string) *Error {
	if text != "" {
		code += ": " + text
	}
	return &Error{Code: Code_APPLICATION_ERROR, Message: code}
}

// AppCodeBytesMax bounds an application's own code.
const AppCodeBytesMax = 64

// ValidAppCode reports whether an application may use code for its errors: 1 to
// AppCodeBytesMax letters, digits, and any of "_.-".
func ValidAppCode(code string) bool {
	for _, c := range []byte(code) {
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '_' && c != '.' && c != '-' {
			return false
		}
	}
	return code != "" && len(code) <= AppCodeBytesMax
}

// CodeOf returns the code of the first Error in err's chain, OK for nil and
// INTERNAL for a chain without one.
func CodeOf(err error) Code {
	if err == nil {
		return Code_OK
	}
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return Code_INTERNAL
}

// Label returns the code's name as the command line and the docs print it.
func (c Code) Label() string { return strings.ToLower(c.String()) }

// CodeNamed returns the code with the given label, or INTERNAL and false.
func CodeNamed(label string) (c Code, ok bool) {
	n, ok := Code_value[strings.ToUpper(label)]
	if !ok {
		return Code_INTERNAL, false
	}
	return Code(n), true
}

// EndsSession reports whether a client that gets the code cannot continue with its session.
func (c Code) EndsSession() bool {
	switch c {
	case Code_UNKNOWN_SESSION, Code_SESSION_CLOSED, Code_SESSION_EXPIRED, Code_BAD_SECRET, Code_CLIENT_GONE, Code_DISPLACED, Code_REVOKED,
		Code_LOGGED_OUT, Code_STATE_TOO_NEW:
		return true
	}
	return false
}

// IsRefusal reports whether c means that Baton has turned a client away for its access, for a limit, or for lack of
// service. Redirects, missing sessions and the application's own errors are no refusals.
func (c Code) IsRefusal() bool {
	switch c {
	case Code_REVOKED, Code_BAD_SECRET, Code_TOKEN_REVOKED, Code_TOKEN_WRONG_CLUSTER, Code_KEY_UNKNOWN,
		Code_BUDGET_EXCEEDED, Code_TOO_MANY, Code_TOO_MANY_KEYS, Code_STATE_TOO_LARGE, Code_COLLECTIONS_FULL, Code_INBOX_FULL,
		Code_OVERLOADED, Code_UNAVAILABLE, Code_NO_APP, Code_STATE_TOO_NEW, Code_UPGRADE_FAILED:
		return true
	}
	return c.RefusesCredentials() && c != Code_APPLICATION_ERROR
}

// RefusesCredentials reports whether the code rejects the client's credentials. Other
// nodes would reject the same credentials too.
func (c Code) RefusesCredentials() bool {
	switch c {
	case Code_NOT_AUTHORISED, Code_PERMISSION_DENIED, Code_APPLICATION_ERROR, Code_QUOTA_EXCEEDED,
		Code_TOKEN_UNKNOWN, Code_TOKEN_USED, Code_TOKEN_EXPIRED, Code_TOKEN_WRONG_SESSION:
		return true
	}
	return false
}

// Retryable reports whether the same request may be sent again, as the client library does
// by itself. A second Session.Call is another request: after DEADLINE_EXCEEDED, for example,
// both may take effect.
func (c Code) Retryable() bool {
	switch c {
	case Code_UNAVAILABLE, Code_NOT_LEADER, Code_RETRY, Code_SHUTTING_DOWN, Code_OVERLOADED,
		Code_NOT_OWNER, Code_NO_OWNER, Code_FROZEN, Code_MOVED, Code_STALE_EPOCH,
		Code_STALE_INCARNATION, Code_NOT_ATTACHED, Code_REPLY_CACHE_FULL, Code_OUTBOX_FULL,
		Code_BUDGET_EXCEEDED, Code_TOO_MANY, Code_CONNECTION_FULL, Code_DEADLINE_EXCEEDED,
		Code_CHANGE_UNDER_WAY, Code_TOO_MANY_KEYS, Code_NO_APP:
		return true
	}
	return false
}
