package store

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

func (w *twin) revoked(session, identity string, issuedUS int64) bool {
	for _, v := range w.revocations {
		if (v.Session == "" || v.Session == session) && (v.Identity == "" || v.Identity == identity) && issuedUS <= v.IssuedUs {
			return true
		}
	}
	return false
}

func (w *twin) revoke(c *wire.Revoke) *wire.Result {
	switch {
	case c.Session+c.Identity == "" || c.IssuedUs <= 0:
		return code(wire.Code_BAD_REQUEST)
	case c.Identity == "" && w.sessions[c.Session] == nil:
		return code(w.gone(c.Session))
	case c.Identity == "" && c.FirstEpoch != 0 && c.FirstEpoch != w.sessions[c.Session].FirstEpoch:
		return code(wire.Code_SESSION_CLOSED)
	}
	key := c.Session + "\x00" + c.Identity
	old := w.revocations[key]
	v := &wire.Revocation{Session: c.Session, Identity: c.Identity, IssuedUs: max(c.IssuedUs, old.GetIssuedUs()), By: c.By}
	if c.LifeUs != 0 && (old == nil || old.UntilUs != 0) {
		v.UntilUs = max(w.cluster.TimeUs+c.LifeUs, old.GetUntilUs())
	}
	w.revocations[key] = v
	return code(wire.Code_OK)
}

func (w *twin) replaceSecret(c *wire.ReplaceSecret) *wire.Result {
	r := w.sessions[c.Session]
	switch {
	case r == nil:
		return code(w.gone(c.Session))
	case r.FirstEpoch == c.FirstEpoch && bytes.Equal(r.SecretHash, c.SecretHash):
		return &wire.Result{Duplicate: true}
	case r.FirstEpoch != c.FirstEpoch || r.SecretVersion != c.Version:
		return code(wire.Code_CHANGE_MISMATCH)
	}
	r.SecretHash, r.SecretVersion = c.SecretHash, c.Version+1
	delete(w.revocations, c.Session+"\x00")
	return code(wire.Code_OK)
}

func twinExpel(r *wire.SessionRow, users []string) {
	for _, user := range users {
		e := cmp.Or(r.Expulsions, &wire.Expulsions{})
		r.Expulsions = &wire.Expulsions{Count: e.Count + 1, Users: append(slices.Clone(e.Users), xxhash.Sum64String(user))}
		if len(r.Expulsions.Users) > 64 {
			r.Expulsions.Users = r.Expulsions.Users[1:]
		}
	}
}

func twinLoginCounts(r *wire.SessionRow, user string, l *wire.Login) bool {
	users := r.Expulsions.GetUsers()
	for n := r.Expulsions.GetCount(); n > l.Expulsions; n, users = n-1, users[:len(users)-1] {
		if len(users) == 0 || users[len(users)-1] == xxhash.Sum64String(user) {
			return false
		}
	}
	return l.Permission != 0 && l.Recovery == r.Recovery
}

func twinSetListing(r *wire.SessionRow, l *wire.Listing) {
	r.Listing = l
	if len(l.Tags) == 0 {
		r.Listing = nil
	}
}
