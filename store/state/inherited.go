package state

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// InheritAttachments renumbers the session's attachments when a failover gives it a new owner and epoch. The numbers
// begin at wire.InheritedFirst, so they cannot collide with numbers that an owner gives to new attachments (S7).
func (s *Session) InheritAttachments() {
	s.AttachHigh = 0
	for i := range s.Attachments {
		s.AttachHigh = wire.InheritedFirst + uint64(i)
		s.Attachments[i].Number = s.AttachHigh
	}
}

// HasInheritedAttachment reports whether a client has been attached since before the session's owner got it in a failover.
func (s *Session) HasInheritedAttachment() bool {
	return slices.ContainsFunc(s.Attachments, func(a Attachment) bool { return wire.IsInherited(a.Number) })
}

// Inheritance lists the attachments that a session had when its current owner took it over in a failover, and that it
// still has.
type Inheritance struct {
	Session     string
	Epoch       uint64
	Attachments []Attachment
}

// Inheritance returns the attachments that a session still has from before the failover that gave it to the owner o. It
// returns the zero value if the session does not exist or has another owner.
func (r *Reader) Inheritance(o *wire.Owner, id string) Inheritance {
	s := r.peekHeader(id)
	if s == nil || s.Owner != OwnerOf(o) {
		return Inheritance{}
	}
	in := Inheritance{Session: id, Epoch: s.Epoch}
	for _, a := range s.Attachments {
		if wire.IsInherited(a.Number) {
			in.Attachments = append(in.Attachments, a)
		}
	}
	return in
}

// Inheritances examines one page of the owner's sessions that are in use, and returns those that still have attachments
// from before a failover. last is the id to pass as Page.After for the next page, or empty if no page follows.
func (r *Reader) Inheritances(o *wire.Owner, p Page) (list []Inheritance, last string) {
	ids := appendPage(nil, p, r, sessionsInUse, OwnerOf(o).key(nil), anyID)
	for _, id := range ids {
		if in := r.Inheritance(o, id); len(in.Attachments) > 0 {
			list = append(list, in)
		}
	}
	if len(ids) == p.Limit {
		last = ids[len(ids)-1]
	}
	return list, last
}

// recentWrites remembers the ids of some sessions that each owner has written recently, so that a failover can reassign
// those first. It is a lossy hash table: the owner's incarnation selects the row, the session's first epoch selects the
// column, and collisions overwrite. It is only a hint and is not replicated: no command reads it, and snapshots omit
// it.
type recentWrites [16][256]string

func (w *recentWrites) rowOf(o Owner) *[256]string { return &w[o.Incarnation%uint64(len(w))] }

// NoteWrite remembers that a session was just written, so that RecentOwnerlessSessions returns it if its owner is lost.
func (tx *Tx) NoteWrite(s *Session) {
	row := tx.recentWrites.rowOf(s.Owner)
	row[(s.FirstEpoch*0x9e3779b97f4a7c15)>>56] = s.ID // Fibonacci hashing: in a cluster of cells, first epochs share their low bits
}

// RecentOwnerlessSessions returns, sorted by id, up to 256 sessions of each owner whose incarnation has ended. They are
// among the sessions that the owner wrote last, so their callers are probably waiting, and a failover should reassign
// them first.
func (r *Reader) RecentOwnerlessSessions() (list []Summary) {
	for _, g := range r.ownerGroups() {
		if !r.isLost(g.owner) {
			continue
		}
		for _, id := range r.recentWrites.rowOf(g.owner) {
			if id == "" {
				continue
			}
			if s := r.peekHeader(id); s != nil && s.Owner == g.owner {
				list = append(list, r.Summarize(s))
			}
		}
	}
	slices.SortFunc(list, func(a, b Summary) int { return strings.Compare(a.ID, b.ID) })
	return slices.CompactFunc(list, func(a, b Summary) bool { return a.ID == b.ID }) // an id may have been used again
}
