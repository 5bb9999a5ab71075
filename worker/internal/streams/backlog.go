package streams

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// trimBytesMin is the size of acknowledged pieces that is worth a Write to delete them.
	trimBytesMin = 64 << 10
)

// isLosingList reports whether the stream's list is about to be deleted.
func (s *stream) isLosingList() bool { return s.release != nil || s.mustShed }

// clientEnd returns the end to send to the client of an unreleased stream, or nil if the stream is open. If the stream
// was shed, its client may lack messages, so the result is endTooSlow even if a handler had closed the stream cleanly.
// A missing list shows that the stream was shed, because deleting acknowledged pieces keeps the list, even when it is empty.
func (s *stream) clientEnd() *wire.StreamEnd {
	if s.list == nil && s.record.GetSent() > 0 {
		return endTooSlow
	}
	return s.record.GetEnd()
}

// isCongested reports whether the session holds so many answers for the client that it takes no further message of that
// client.
func (s *stream) isCongested() bool { return s.list.GetBytes() > wire.StreamBacklogHigh }

// needsTrim reports whether the acknowledged pieces are to be deleted now. Their size is estimated from the list's
// average. The estimate may be far too low, so a congested list is trimmed in any case.
func (s *stream) needsTrim() bool {
	if s.list.GetCount() == 0 || s.record.GetParked() || s.received < s.list.First() {
		return false
	}
	if s.savesSpace || s.list.First() <= s.trimUpTo {
		return true
	}
	count := s.received - s.list.First() + 1
	return s.isCongested() || count*s.list.GetBytes()/s.list.GetCount() >= trimBytesMin
}

// backlog returns the size of the stream's list, or 0 if the list is about to shrink.
func (s *stream) backlog() uint64 {
	if s.isLosingList() || s.needsTrim() {
		return 0
	}
	return s.list.GetBytes()
}

// shedSlowReaders marks the streams for shedding whose backlogs exceed a limit.
func (t *Table) shedSlowReaders() {
	total := uint64(0)
	for _, s := range t.streams {
		if s.backlog() > wire.StreamBacklogMax {
			s.mustShed = true
		}
		total += s.backlog()
	}
	if total > wire.SessionBacklogMax && !t.ReleaseAbandoned() {
		t.Shed()
	}
}

// SaveSpace makes the streams delete each piece as soon as its client has it, and asks the clients which pieces they
// have. Otherwise delivered pieces could fill the rest of a session for good.
func (t *Table) SaveSpace() {
	for _, s := range t.streams {
		if !s.savesSpace {
			s.requestAck()
		}
		s.savesSpace = true
	}
}

// TrimDelivered is like SaveSpace, but applies only to the pieces that the lists have now.
func (t *Table) TrimDelivered() {
	for _, s := range t.streams {
		s.trimUpTo = s.list.GetLast()
		s.requestAck()
	}
}

// requestAck asks the client which pieces it has, unless it has acknowledged all that were sent.
func (s *stream) requestAck() {
	if f := s.follower; f != nil && s.received < f.sent {
		send(f.conn, &wire.StreamOutput{Stream: s.id, Taken: f.toldTaken, AckWanted: true})
	}
}

// Shed marks the stream with the largest backlog for shedding, so that its reader does not take the space of the
// session's other work (P9). It reports false if no backlog is large enough to matter.
func (t *Table) Shed() bool {
	var largest *stream
	for _, s := range t.streams {
		if s.backlog() >= wire.StreamShedBytesMin && (largest == nil || s.backlog() > largest.backlog()) {
			largest = s
		}
	}
	if largest != nil {
		largest.mustShed = true
	}
	return largest != nil
}

// ShedLists marks the streams with the given lists for shedding, because their readers have too many unread bytes in
// all sessions together.
func (t *Table) ShedLists(names []string) {
	for _, s := range t.streams {
		if s.backlog() > 0 && slices.Contains(names, s.listName) {
			s.mustShed = true
		}
	}
}
