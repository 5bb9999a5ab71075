// Package recent remembers the last few sessions that had a certain problem, so that a status report can name examples.
package recent

import (
	"slices"
	"sync"
)

// idsMax is how many ids a Sessions keeps.
const idsMax = 32

// Sessions holds the most recently added session ids, at most idsMax. The zero value is ready to use, and safe for
// concurrent use.
type Sessions struct {
	mu  sync.Mutex
	ids []string // oldest first
}

// Add records a session id as the most recent, and forgets the oldest id if there are more than idsMax.
func (s *Sessions) Add(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids = append(slices.DeleteFunc(s.ids, func(other string) bool { return other == id }), id)
	if len(s.ids) > idsMax {
		s.ids = slices.Delete(s.ids, 0, 1)
	}
}

// Select returns the recorded ids for which the callback hasFault returns true, sorted by id. It holds no lock while
// the callback runs.
func (s *Sessions) Select(hasFault func(id string) bool) []string {
	s.mu.Lock()
	ids := slices.Sorted(slices.Values(s.ids))
	s.mu.Unlock()
	return slices.DeleteFunc(ids, func(id string) bool { return !hasFault(id) })
}
