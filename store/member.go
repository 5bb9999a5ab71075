package store

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// The owner records a session's members, so that their join and leave hooks alternate whatever crashes. A row's members
// are immutable. They count against the byte budget, but neither it nor a quota refuses them (S9).

func memberBytes(m *wire.Member) int {
	return len(m.GetId()) + len(m.GetIdentity()) + wire.EntryOverheadBytes
}

// MemberAfter returns the member that the change c sets in a Write at a position, or nil if c deletes it.
func MemberAfter(c *wire.MemberChange, position uint64) *wire.Member {
	if c.GetDelete() {
		return nil
	}
	m := c.GetMember()
	return &wire.Member{Id: m.GetId(), Identity: m.GetIdentity(), Cause: m.GetCause(), Joining: m.GetJoining(), Set: position}
}

func (r *row) findMember(id string) (int, bool) {
	return slices.BinarySearchFunc(r.members, id, func(m *wire.Member, id string) int { return strings.Compare(m.GetId(), id) })
}

// replaceMember replaces the member with an id, if there is one, by m, unless m is nil.
func (r *row) replaceMember(id string, m *wire.Member) {
	i, ok := r.findMember(id)
	if ok {
		r.releaseBytes(memberBytes(r.members[i]))
		r.replacePartHash(hashPart(tagMember, r, r.members[i]), 0)
		r.members = slices.Delete(r.members, i, i+1)
	}
	if m != nil {
		r.chargeBytes(memberBytes(m))
		r.replacePartHash(0, hashPart(tagMember, r, m))
		r.members = slices.Insert(r.members, i, m)
	}
}

// checkMembers returns OK if the changes are well formed, and the members that they add fit the row.
func (r *row) checkMembers(changes []*wire.MemberChange) wire.Code {
	count := len(r.members)
	for _, c := range changes {
		m := c.GetMember()
		if m.GetId() == "" || max(len(m.GetId()), len(m.GetIdentity())) > wire.IdentityBytesMax {
			return wire.Code_BAD_REQUEST
		}
		if _, exists := r.findMember(m.GetId()); !exists && !c.GetDelete() {
			count++
		}
	}
	if max(count, len(changes)) > wire.MembersMax {
		return wire.Code_TOO_MANY
	}
	return wire.Code_OK
}

func (r *row) loadMembers(list []*wire.Member) error {
	for i, m := range list {
		if m.GetId() == "" || i > 0 && m.GetId() <= list[i-1].GetId() || len(list) > wire.MembersMax {
			return errContentf("members out of order, or too many")
		}
		r.replaceMember(m.GetId(), m)
	}
	return nil
}
