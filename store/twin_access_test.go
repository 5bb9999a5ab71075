package store

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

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

// replaceIdle expires idle sessions of the opener until the new session fits its quota, and reports
// whether it fits all quotas then. If not, nothing expires. Nor does it if their use must be checked first.
func (w *twin) replaceIdle(c *wire.OpenSession) (fits bool, toCheck []string) {
	since := func(r *wire.SessionRow) uint64 {
		if len(r.Clients) == 0 && r.AttachHigh == 0 {
			return r.ExpiresUs - r.TtlUs + 10*second
		}
		return r.ExpiresUs - r.TtlUs
	}
	var idle, gone []*wire.SessionRow
	for _, r := range w.sessions {
		token := w.tokenNamed(c.Token)
		if c.Token != "" && (token == nil || !strings.HasPrefix(r.Id, token.Prefix)) || c.Checked && !slices.Contains(c.Unused, r.Id) {
			continue
		}
		if r.Disposable && r.Identity == c.Identity && !r.Shared && r.ExpiresUs != 0 && r.TtlUs != wire.TTLNeverUS &&
			twinItemBytes(r) == 0 &&
			since(r) <= w.cluster.TimeUs {
			idle = append(idle, r)
		}
	}
	slices.SortFunc(idle, func(a, b *wire.SessionRow) int {
		return cmp.Or(cmp.Compare(since(a), since(b)), cmp.Compare(a.Id, b.Id))
	})
	size := 2048 + len(c.Session) + len(c.Identity) + len(c.Address)
	for _, r := range idle {
		if w.overQuota(c.Identity, nil, "", 1, size, c.Shared) {
			delete(w.sessions, r.Id)
			gone = append(gone, r)
		}
	}
	if fits = !w.overQuota(c.Identity, c.Address, c.Token, 1, size, c.Shared); fits && len(gone) > 0 && !c.Checked {
		for _, r := range idle {
			toCheck = append(toCheck, r.Id)
		}
	}
	for _, r := range gone {
		w.sessions[r.Id] = r
		if fits && toCheck == nil {
			w.retire(r, wire.Code_SESSION_EXPIRED, "session expired")
		}
	}
	return fits, toCheck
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
