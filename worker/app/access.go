package app

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// accessQuery is an app's question whether a user has lost access to a session, by a revocation or by an expulsion (see
// handler.Tx.Expel). An app that stores a user's request to act on it later asks twice. The first response contains an
// accessMark, which the app stores with the request. Before the app acts, it passes that mark as Since, and learns
// whether the access has ended in between.
type accessQuery struct {
	User  string      `json:"user"`
	Since *accessMark `json:"since"`
}

// accessMark records how far the expulsions from a session and the revocations of a user had got at one moment. Both
// numbers only rise, so a comparison with a later mark shows whether there was another expulsion or revocation.
type accessMark struct {
	Expulsions uint64 `json:"expulsions,string"` // wire.Expulsions.Count
	RevokedUS  int64  `json:"revoked,string"`    // the highest wire.Revocation.IssuedUs that applies to the user
}

// accessPage is the node's response to an accessQuery. Access is the present mark, and Ended is set if the user was
// revoked or expelled after the query's Since.
type accessPage struct {
	Type   string     `json:"type"`
	ID     uint64     `json:"id"`
	Access accessMark `json:"access"`
	Ended  bool       `json:"ended,omitempty"`
}

// readAccess answers an app's message "read" if the message contains an accessQuery, and returns the encoded
// accessPage. For any other read it returns nil.
func (p *Pool) readAccess(v *handler.View, m *message) ([]byte, error) {
	var s struct{ Access *accessQuery }
	if err := decodeBounded(m.Select, selectionFieldsMax, &s); err != nil || s.Access == nil {
		return nil, err
	}
	q := s.Access
	if len(q.User) > wire.IdentityBytesMax {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "an identity has at most %d bytes", wire.IdentityBytesMax)
	}
	expulsions := v.Expulsions()
	page := accessPage{Type: "page", ID: m.ID, Access: accessMark{Expulsions: expulsions.GetCount()}}
	p.cfg.View(func(st *state.Reader) { page.Access.RevokedUS = lastRevocation(st, v.Session(), q.User) })
	if q.Since != nil {
		login := &wire.Login{Permission: wire.Permission_PERMISSION_CALL, Expulsions: q.Since.Expulsions}
		page.Ended = page.Access.RevokedUS > q.Since.RevokedUS || !login.Counts(q.User, 0, expulsions)
	}
	return encode(page)
}

// lastRevocation returns a Unix time in microseconds: the user's credentials for the session are revoked if they were
// issued up to that time. It considers the revocations of the session, of the user, and of both together, and returns 0
// if there is none.
func lastRevocation(st *state.Reader, session, user string) int64 {
	return max(
		st.Revocation(session, "").GetIssuedUs(),
		st.Revocation("", user).GetIssuedUs(),
		st.Revocation(session, user).GetIssuedUs(),
	)
}
