package handler

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Member is a user that is attached to a session, with one or several clients.
type Member struct {
	ID       string // Identity, or for an anonymous client its instance in hexadecimal
	Identity string
}

// MemberOf returns the member of a record.
func MemberOf(m *wire.Member) Member { return Member{ID: m.GetId(), Identity: m.GetIdentity()} }

// Members returns the session's members, sorted by ID. If the application has a join or leave hook, they are those
// whose join hook has run and whose leave hook has not. Otherwise they are the attached members.
func (v *View) Members() (members []Member) {
	base, change := v.state, (*wire.MemberChange)(nil)
	if tx := v.tx; tx != nil {
		tx.mu.Lock()
		defer tx.mu.Unlock()
		if tx.ended {
			return nil
		}
		base, change = tx.over.base, tx.over.member
	}
	if !v.guard.Hooks().TracksMembers() {
		return slices.Clone(base.AttachedMembers())
	}
	for m := range base.RecordedMembers() {
		if m.GetId() == change.GetMember().GetId() {
			m = state.MemberAfter(change, 0)
		}
		if m != nil && !m.GetJoining() {
			members = append(members, MemberOf(m))
		}
	}
	return members
}
