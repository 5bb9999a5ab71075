package store

import (
	"strings"

	"github.com/tidwall/btree"
)

// keptFailures returns the number of the row's timers that hold a wire.KeptFailure.
func (r *row) keptFailures() (n int) {
	for _, t := range r.timers {
		n += asInt(t.KeepsFailure())
	}
	return n
}

// keptIndex holds the sessions that have kept failures, and the number of these failures.
type keptIndex struct {
	sessions btree.Set[string]
	total    int
}

// update replaces a session's number of kept failures.
func (x *keptIndex) update(id string, old, now int) {
	switch x.total += now - old; {
	case old == 0 && now > 0:
		x.sessions.Insert(strings.Clone(id)) // id may be part of a packed row
	case old > 0 && now == 0:
		x.sessions.Delete(id)
	}
}

// KeptFailures returns the number of failures that wait for an operator, in all sessions.
func (s *Store) KeptFailures() int { return s.kept.total }

// SessionsWithFailures returns a page of the sessions that have kept failures.
func (s *Store) SessionsWithFailures(p Page) (list []Summary) {
	s.kept.sessions.Ascend(p.startID(), func(id string) bool {
		include, more := p.matchID(id, len(list))
		if include {
			list = append(list, s.summary(s.row(id)))
		}
		return more
	})
	return list
}
