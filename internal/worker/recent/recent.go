// Package recent remembers the last few sessions that have met a fault, so that a status can name examples.
package recent

import (
	"slices"
	"sync"
)

// idsMax is how many ids a Sessions keeps.
const idsMax = 32

// Sessions holds the ids that were added last. The zero value is ready for use, also by several goroutines.
type Sessions struct {
	mu  sync.Mutex
	ids []string // oldest first
}

// Add makes id the newest, and forgets the oldest id if there are too many.
func (s *Sessions) Add(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids = append(slices.DeleteFunc(s.ids, func(other string) bool { return other == id }), id)
	if len(s.ids) > idsMax {
		s.ids = slices.Delete(s.ids, 0, 1)
	}
}

// Select returns the ids for which hasFault still holds, in order. It calls hasFault without a lock.
func (s *Sessions) Select(hasFault func(id string) bool) []string {
	s.mu.Lock()
	ids := slices.Sorted(slices.Values(s.ids))
	s.mu.Unlock()
	return slices.DeleteFunc(ids, func(id string) bool { return !hasFault(id) })
}
