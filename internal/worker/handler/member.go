package handler

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Member is a user that is attached to a session, with one or several clients.
type Member struct {
	ID       string // see wire.Tab.MemberID
	Identity string
}

// MemberOf returns the member of a record.
func MemberOf(m *wire.Member) Member { return Member{ID: m.GetId(), Identity: m.GetIdentity()} }

// MemberOfTab returns the member to which a tab belongs.
func MemberOfTab(t wire.Tab) Member { return Member{ID: t.MemberID(), Identity: t.Identity} }

// Tab returns the caller of a call or a query. It is zero for a back end, a node, and work without a caller.
func (v *View) Tab() wire.Tab { return v.req.Tab }

// AwaitsJoin reports whether the caller of a call is attached, and the session has no record that its join hook has run.
func (tx *Tx) AwaitsJoin() bool {
	caller, base := MemberOfTab(tx.req.Tab), tx.over.base
	for m := range base.RecordedMembers() {
		if m.GetId() == caller.ID {
			return m.GetJoining() && m.GetCause() != 0
		}
	}
	return slices.Contains(base.AttachedMembers(), caller)
}

// Members returns the session's members, sorted by ID. If the application has a join or leave hook, they are those
// whose join hook has succeeded and whose leave hook has not run. Otherwise they are the attached members.
func (v *View) Members() (members []Member) {
	base, change, tracks := v.state, (*wire.MemberChange)(nil), v.guard.TracksMembers(v.Session())
	if tx := v.tx; tx != nil {
		tx.mu.Lock()
		defer tx.mu.Unlock()
		if tx.ended {
			return nil
		}
		base, change = tx.over.base, tx.over.member
	}
	if !tracks {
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
