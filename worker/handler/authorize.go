package handler

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

// Authorizer decides what a user may do who has logged in, but has no secret of the session. The user's name is the
// Identity of the view's Fence. Both methods may run on any node of the session's cell, concurrently with the session's
// handlers. They fail with ErrNoAuthorizer if this node has no authorization hook for the session.
type Authorizer interface {
	// Authorize returns the user's permission in a session, or PERMISSION_UNSPECIFIED to refuse the user.
	Authorize(v *View, s SessionInfo) (wire.Permission, error)
	// AuthorizeOpen decides whether the user may open a session that does not exist yet, so the view is empty. It
	// returns the TTL of the new session, or 0 to refuse.
	AuthorizeOpen(v *View) (time.Duration, error)
}

// SessionInfo holds the facts for an authorization that are not in the session's View: the identity that opened the
// session, and the version of the state's format.
type SessionInfo struct {
	Opener       string
	StateVersion uint32
	// Reads must get all that the hook reads of the session.
	Reads *Reads
	// IsOwners is set if the session's owner asks, which cannot wait for the session. If the session must be upgraded first,
	// Authorize then fails with ErrNeedsUpgrade.
	IsOwners bool
}

// ErrNoAuthorizer is the error of an Authorizer that has no hook for a session.
var ErrNoAuthorizer error = wire.Errorf(
	wire.Code_PERMISSION_DENIED,
	"credentials give no access to this session, because its type has no authorize: define it, or use a ticket",
)

// Expel withdraws the permission that the authorization hook has given a logged-in user in this session. It takes
// effect when this handler's Write commits; the user's streams then close, and the user must be authorized again. The
// session's listing loses the user's tag. Expel fails with BAD_REQUEST for an invalid identity, and with TOO_MANY if the
// handler expels more than wire.ExpelMax users.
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
	tx.listing = tx.listing.WithoutUsers([]string{user})
	return nil
}

// Expulsions returns the session's committed record of the users whose access handlers have withdrawn with Tx.Expel, or
// nil if there are none.
func (v *View) Expulsions() *wire.Expulsions {
	if v.tx != nil {
		return v.tx.over.base.Expulsions()
	}
	return v.state.Expulsions()
}
