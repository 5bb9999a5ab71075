package handler

import (
	"iter"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Member is a user that is attached to a session, with one or several clients.
type Member struct {
	ID       string // derived from the user's identity, or the tab's id if anonymous; see wire.Tab.MemberID
	Identity string
}

// MemberOf converts a member's record in the replicated state to a Member.
func MemberOf(m *wire.Member) Member { return Member{ID: m.GetId(), Identity: m.GetIdentity()} }

// MemberOfTab returns the member to which a tab belongs. A tab is one client's handle of a session, such as a browser
// tab; all tabs of a user are one member.
func MemberOfTab(t wire.Tab) Member { return Member{ID: t.MemberID(), Identity: t.Identity} }

// Tab identifies the client's handle of the session, such as a browser tab, that has made the call or query. It is zero
// if the caller is a back end or a node, and for work without a caller, such as an alarm.
func (v *View) Tab() wire.Tab { return v.req.Tab }

// ErrAwaitsJoin postpones the request of a user who has yet to join the session. The worker then runs the join hook.
var ErrAwaitsJoin error = NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the caller's join hook has yet to run: retry")}

// HasJoined reports whether the recorded members include the member with an id, and no hook is pending for it.
func HasJoined(recorded iter.Seq[*wire.Member], id string) bool {
	for m := range recorded {
		if m.GetId() == id {
			return !m.GetJoining() && m.GetCause() == 0
		}
	}
	return false
}

// CallerHasJoined reports whether the session records the user who has made the call as a member.
func (tx *Tx) CallerHasJoined() bool {
	return HasJoined(tx.over.base.RecordedMembers(), tx.req.Tab.MemberID())
}

// Members returns the session's members, sorted by ID. If the application has a join or leave hook, they are those
// whose join hook has succeeded and whose leave hook has not run. Otherwise they are the attached members.
func (v *View) Members() (members []Member) {
	v.recorded.add(recordedRead{kind: readOfMembers})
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
