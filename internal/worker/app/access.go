package app

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// accessQuery asks whether a user was revoked or expelled. An app that keeps a user's request for later stores a mark with
// it, and passes that mark as Since before it acts.
type accessQuery struct {
	User  string      `json:"user"`
	Since *accessMark `json:"since"`
}

// accessMark records the expulsions and revocations at one moment. A later mark that is higher shows that there were more.
type accessMark struct {
	Expulsions uint64 `json:"expulsions,string"` // wire.Expulsions.Count
	RevokedUS  int64  `json:"revoked,string"`    // the highest wire.Revocation.IssuedUs that applies to the user
}

// accessPage is the response to a read with an accessQuery.
type accessPage struct {
	Type   string     `json:"type"`
	ID     uint64     `json:"id"`
	Access accessMark `json:"access"`
	Ended  bool       `json:"ended,omitempty"`
}

// readAccess returns the encoded response to a message "read", or nil if the message has no accessQuery.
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
	p.cfg.View(func(st *store.Reader) { page.Access.RevokedUS = lastRevocation(st, v.Session(), q.User) })
	if q.Since != nil {
		login := &wire.Login{Permission: wire.Permission_PERMISSION_CALL, Expulsions: q.Since.Expulsions}
		page.Ended = page.Access.RevokedUS > q.Since.RevokedUS || !login.Counts(q.User, 0, expulsions)
	}
	return encode(page)
}

// lastRevocation returns the Unix time up to which the credentials of a user are revoked for a session, or 0.
func lastRevocation(st *store.Reader, session, user string) int64 {
	return max(
		st.Revocation(session, "").GetIssuedUs(),
		st.Revocation("", user).GetIssuedUs(),
		st.Revocation(session, user).GetIssuedUs(),
	)
}
