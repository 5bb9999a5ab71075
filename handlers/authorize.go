package handlers

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// AccessRequest is a user who wants to use a session without its secret; see [SessionType].
type AccessRequest struct {
	// Session is the session's id.
	Session string
	// User is the Name that server.Config.Authorize has returned. It is never empty.
	User string
	// Claims is the JSON object in Identity.Claims, such as the claims of a JSON Web Token. It is {} if there are none.
	Claims json.RawMessage
	// Opener is the identity with which the session was opened. It is empty if there is none, or no session.
	Opener string
	// StateVersion is the version of the session's state. It may be below that of this node, because Authorize runs no upgrade.
	StateVersion uint32
}

// Expel withdraws the access of a user whom [SessionType].Authorize has admitted. When this handler's changes commit, the
// user's streams end, without getting any push of this handler. The user's next request runs Authorize again, so the same
// handler should also change the state on which Authorize decides. Expel removes the user's tag from the session's [Listing].
// Tickets and secrets stay valid. Expel fails with BAD_REQUEST for an empty identity, and with TOO_MANY beyond 1,024 users.
func (tx *Tx) Expel(identity string) error { return tx.tx.Expel(identity) }

func (a application) Authorize(v *handler.View, s handler.SessionInfo) (wire.Permission, error) {
	hook := a.typeOf(v.Session()).Authorize
	if hook == nil {
		return 0, handler.ErrNoAuthorizer
	}
	p, err := hook(
		&View{v.Recording(s.Reads)},
		AccessRequest{
			Session:      v.Session(),
			User:         v.Fence().Identity,
			Claims:       claimsOrEmpty(v.Claims()),
			Opener:       s.Opener,
			StateVersion: s.StateVersion,
		},
	)
	return wire.Permission(p), err
}

func (a application) AuthorizeOpen(v *handler.View) (time.Duration, error) {
	t := a.typeOf(v.Session())
	switch {
	case t.Authorize == nil:
		return 0, handler.ErrNoAuthorizer
	case t.AuthorizeOpen == nil:
		return 0, nil
	}
	ok, err := t.AuthorizeOpen(
		v.Context(),
		AccessRequest{Session: v.Session(), User: v.Fence().Identity, Claims: claimsOrEmpty(v.Claims())},
	)
	if err != nil || !ok {
		return 0, err
	}
	return t.TTL, nil
}

func claimsOrEmpty(claims []byte) json.RawMessage {
	if len(claims) == 0 {
		return json.RawMessage("{}")
	}
	return slices.Clone(claims)
}
