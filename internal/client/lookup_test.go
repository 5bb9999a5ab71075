package client

import (
	"strings"
	"testing"
	"time"
)

// TestIdleSessionAsksLessOften: a client that reaches no node for an hour does not ask several
// times a second for all of it, and still does at once when the application calls.
func TestIdleSessionAsksLessOften(t *testing.T) {
	s := attached(t)
	s.lost(1)
	attempts := 0
	for end := s.now + time.Hour; s.now < end; {
		for s.m.lookup.attempt == nil {
			s.pass(max(s.m.out.due-s.now, ms))
		}
		attempts++
		s.undialled(s.m.lookup.attempt.id)
	}
	if most := 3 * int(time.Hour/idleMax); attempts > most {
		t.Errorf("%d attempts within an hour, want %d at most", attempts, most)
	}
	s.pass(lookupMax) // which passes between two attempts anyway
	if s.m.lookup.attempt != nil {
		t.Fatal("the next attempt did not wait")
	}
	if got := s.read("r"); !strings.HasPrefix(got, "dial ") {
		t.Errorf("the machine did %q when the application called", got)
	}
}
