package handler

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

// Authorizer decides what a login gives. The user is the Identity of the view's Fence. Both methods run on any node of
// the session's cell, beside its handlers, and fail with ErrNoAuthorizer if this node has no hook for the session.
type Authorizer interface {
	// Authorize returns the user's permission in a session, or PERMISSION_UNSPECIFIED.
	Authorize(v *View, s SessionInfo) (wire.Permission, error)
	// AuthorizeOpen returns the TTL with which the user may open a session, or 0. The view is empty.
	AuthorizeOpen(v *View, claims []byte) (time.Duration, error)
}

// SessionInfo holds what an Authorizer cannot read from its view.
type SessionInfo struct {
	Opener       string
	StateVersion uint32
	Claims       []byte // of the user's credentials: a JSON object, or empty
}

// ErrNoAuthorizer is the error of an Authorizer that has no hook for a session.
var ErrNoAuthorizer error = wire.Errorf(
	wire.Code_PERMISSION_DENIED,
	"a login gives no access to this session, because its type has no authorize: define it, or use a ticket",
)

// Expel ends the access that a user's login has got so far, when this handler's Write commits. It fails with BAD_REQUEST,
// or with TOO_MANY beyond wire.ExpelMax users.
func (tx *Tx) Expel(user string) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	switch {
	case tx.ended:
		return errEnded
	case user == "" || len(user) > wire.IdentityBytesMax || !utf8.ValidString(user):
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"only a user can be expelled: an identity has 1 to %d bytes of UTF-8",
			wire.IdentityBytesMax,
		)
	case slices.Contains(tx.expelled, user):
	case len(tx.expelled) >= wire.ExpelMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a handler expels at most %d users", wire.ExpelMax)
	default:
		tx.expelled = append(tx.expelled, user)
	}
	return nil
}

// Expulsions returns the record of the users that earlier handlers have expelled, or nil.
func (v *View) Expulsions() *wire.Expulsions {
	if v.tx != nil {
		return v.tx.over.base.Expulsions()
	}
	return v.state.Expulsions()
}
