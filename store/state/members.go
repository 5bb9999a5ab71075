package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// members holds the users who have joined a session and have not left yet. The owner records them in the log, so that
// the application's join and leave hooks alternate for each user, even across crashes. The rows count against the disk
// budget, but are never refused because of a budget or a quota (S9).
var members = table.Declare(&table.Table[wire.Member]{
	ID: 25, Name: "members", InSpace: true, Code: table.Message[wire.Member],
	Key:    func(k table.Key, m *wire.Member) table.Key { return k.Tail(m.GetId()) },
	Charge: func(m *wire.Member) int { return len(m.GetId()) + len(m.GetIdentity()) + wire.EntryOverheadBytes },
	Rebase: func(m *wire.Member, shift table.Shift) { m.Set = shift.Position },
})

// MemberAfter returns the row that a member has after the change c, or nil if c deletes the member. position is the log
// position of the Write that carries the change.
func MemberAfter(c *wire.MemberChange, position uint64) *wire.Member {
	if c.GetDelete() {
		return nil
	}
	m := proto.CloneOf(c.GetMember())
	m.Set = position
	return m
}

// Members returns the number of the session's members.
func (s *Session) Members() int { return s.members }

// HasMember reports whether a session has the member with an id.
func (r *Reader) HasMember(s *Session, id string) bool {
	return members.In(&s.Rows).Get(r, table.Key(id)) != nil
}

// ChangeMember adds, replaces or deletes a member of a session.
func (tx *Tx) ChangeMember(s *Session, c *wire.MemberChange) {
	if m := MemberAfter(c, tx.Position()); m == nil {
		s.members -= int(one(members.In(&s.Rows).Delete(tx, c.GetMember()) != nil))
	} else {
		s.members += int(one(members.In(&s.Rows).Put(tx, m) == nil))
	}
}
