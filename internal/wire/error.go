package wire

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/api"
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

func init() {
	api.Convert = func(e *api.Error) error { return &Error{Code: Code(e.Code), Message: e.Message, Cause: e.Cause} }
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
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return Code_INTERNAL
}

// Label returns the code's name as the command line and the docs print it.
func (c Code) Label() string { return api.Code(c).String() }

// Status returns the code's status in the HTTP API.
func (c Code) Status() int { return api.Code(c).Status() }

// CodeNamed returns the code with the given label, or INTERNAL and false.
func CodeNamed(label string) (c Code, ok bool) {
	n, ok := Code_value[strings.ToUpper(label)]
	if !ok {
		return Code_INTERNAL, false
	}
	return Code(n), true
}
