package pki

import (
	"errors"

	"github.com/baton-cluster/baton/internal/wire"
)

// Kind classifies an Error.
type Kind uint8

const (
	// Missing: a required file does not exist.
	Missing Kind = iota + 1
	// Exists: a file to be created exists already.
	Exists
	// Unreadable: a file cannot be read, written or parsed.
	Unreadable
	// Foreign: a certificate was not issued by this directory's authority, or
	// not for this name or role.
	Foreign
	// Expired: a certificate has expired, or is not yet valid.
	Expired
	// Mismatched: two files do not belong together.
	Mismatched
	// Invalid: a name or host cannot be put into a certificate.
	Invalid
)

// Error describes a problem with a file, and how to fix it. Its chain has a
// *baton.Error, like that of any other error of the cluster.
// Compare kinds with KindOf, never the text.
type Error struct {
	Kind Kind
	File string // path; empty for Invalid
	err  *wire.Error
}

func (e *Error) Error() string { return e.err.Message }

func (e *Error) Unwrap() error { return e.err }

// KindOf returns the kind of the first Error in err's chain, 0 if there is none.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return 0
}

// code returns the wire error code that is closest to the kind.
func (k Kind) code() wire.Code {
	switch k {
	case Missing:
		return wire.Code_NOT_INITIALISED
	case Exists:
		return wire.Code_ALREADY_INITIALISED
	case Invalid:
		return wire.Code_BAD_REQUEST
	}
	return wire.Code_NOT_AUTHORISED
}

func newError(kind Kind, file, format string, args ...any) *Error {
	return &Error{Kind: kind, File: file, err: wire.Errorf(kind.code(), format, args...)}
}
