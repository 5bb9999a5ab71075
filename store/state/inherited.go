package state

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// InheritAttachments carries the attachments over to a new epoch, under numbers that no owner gives out (S7).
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

// Inheritance is the attachments that a session has brought to its owner in a failover, and still has.
type Inheritance struct {
	Session     string
	Epoch       uint64
	Attachments []Attachment
}

// Inheritance returns the zero value unless the session belongs to o.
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

// Inheritances returns those with attachments on one page of an owner's sessions in use. last is the page's last id, or
// empty if no page follows.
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

// recentWrites remembers some of the sessions that each owner has written last. It is a hint for the order of a failover,
// and not part of the replicated state: no rule reads it, and snapshots omit it. Owners may share a row, and sessions a
// place in it.
type recentWrites [16][256]string

func (w *recentWrites) rowOf(o Owner) *[256]string { return &w[o.Incarnation%uint64(len(w))] }

// NoteWrite records a session for RecentOwnerlessSessions.
func (tx *Tx) NoteWrite(s *Session) {
	row := tx.recentWrites.rowOf(s.Owner)
	row[(s.FirstEpoch*0x9e3779b97f4a7c15)>>56] = s.ID // Fibonacci hashing: in a cluster of cells, first epochs share their low bits
}

// RecentOwnerlessSessions returns up to 256 sessions of each lost owner, sorted by id. They are probably among those that
// it wrote last, so their callers are probably waiting.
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
				list = append(list, r.summary(s))
			}
		}
	}
	slices.SortFunc(list, func(a, b Summary) int { return strings.Compare(a.ID, b.ID) })
	return slices.CompactFunc(list, func(a, b Summary) bool { return a.ID == b.ID }) // an id may have been used again
}
