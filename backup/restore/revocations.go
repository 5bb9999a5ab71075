package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// revocation is an element of "revocations" in an export. Credentials that were issued up to At are refused.
type revocation struct {
	Identity string    `json:"identity"` // empty: all clients of the session
	At       time.Time `json:"at"`
	Until    time.Time `json:"until,omitzero"`
	By       string    `json:"by,omitempty"`
}

// encodeRevocations returns the field "revocations" with a comma before it, or nothing if the list is empty.
func encodeRevocations(list []admin.Revocation) string {
	if len(list) == 0 {
		return ""
	}
	var exported []revocation
	for _, v := range list {
		r := revocation{Identity: v.Identity, At: v.At.UTC(), By: v.By}
		if v.EndsInUS != 0 {
			r.Until = time.Now().Add(time.Duration(v.EndsInUS) * time.Microsecond).UTC()
		}
		exported = append(exported, r)
	}
	return `,"revocations":` + string(encodeJSON(exported))
}

// importRevocations adds the revocations of a line. session is empty for those of users in all sessions.
func (c *collector) importRevocations(session string, list []revocation) error {
	for _, r := range list {
		if r.At.UnixMicro() <= 0 || len(r.Identity) > wire.IdentityBytesMax || session == "" && r.Identity == "" {
			return errors.New(`a revocation needs an "at" and an "identity"`)
		}
		v := &wire.Revocation{Session: session, Identity: r.Identity, IssuedUs: r.At.UnixMicro(), By: r.By}
		if !r.Until.IsZero() {
			v.UntilUs = uint64(max(r.Until.UnixMicro(), 1))
		}
		c.into.revocations[session] = append(c.into.revocations[session], savedRevocation{v, c.saved})
	}
	return nil
}

// revocationsOf returns a session's revocations that have not expired. If session is empty, it returns the revocations that
// shut a user out of all sessions.
func (x *Extract) revocationsOf(session string) (list []admin.Revocation) {
	seen := map[string]bool{} // each cell has a copy of the revocations of users, and the first cell's comes first
	for _, v := range x.revocations[session] {
		left := v.saved.until(v.GetUntilUs(), time.Now())
		if (left > 0 || v.GetUntilUs() == 0) && !seen[v.GetIdentity()] {
			seen[v.GetIdentity()] = session == ""
			list = append(list, admin.Revocation{
				RevocationKey: admin.RevocationKey{Identity: v.GetIdentity()},
				At:            time.UnixMicro(v.GetIssuedUs()), EndsInUS: int64(left), By: v.GetBy(),
			})
		}
	}
	return list
}

// liveRevocations returns the revocations that a running cluster has for a session.
func liveRevocations(session string, listAfter func(admin.RevocationKey) ([]admin.Revocation, error)) (list []admin.Revocation, _ error) {
	runes := []rune(session) // a listing begins after its key, so it starts at the id without its last character
	for after := (admin.RevocationKey{Session: string(runes[:len(runes)-1])}); after.Session <= session; {
		page, err := listAfter(after)
		if err != nil || len(page) == 0 {
			return list, err
		}
		after = page[len(page)-1].RevocationKey
		list = append(list, slices.DeleteFunc(page, func(v admin.Revocation) bool { return v.Session != session })...)
	}
	return list, nil
}

// findRevocations returns the revocations of s in the backup. If s gets another id, it adds those that the cluster has for the
// former id.
func (r *Restorer) findRevocations(ctx context.Context, s *Session, id string) ([]admin.Revocation, error) {
	saved := r.from.revocationsOf(s.ID)
	if id == s.ID {
		return saved, nil
	}
	live, err := liveRevocations(s.ID, func(after admin.RevocationKey) (page []admin.Revocation, err error) {
		err = r.send(ctx, 0, func(ctx context.Context) (err error) {
			page, err = r.to.Revocations(ctx, after)
			return err
		})
		return page, err
	})
	return append(saved, live...), err
}

// RevokeUsers repeats in the cluster the extract's revocations of users in all sessions, and returns their number.
func (r *Restorer) RevokeUsers(ctx context.Context) (int, error) {
	list := r.from.revocationsOf("")
	for _, v := range list {
		req := admin.DisconnectRequest{Identity: v.Identity, IssuedUS: v.At.UnixMicro(), LifeUS: v.EndsInUS, By: v.By}
		if err := r.send(ctx, 0, func(ctx context.Context) error {
			_, err := r.to.Disconnect(ctx, req)
			return err
		}); err != nil {
			return 0, err
		}
	}
	return len(list), nil
}
