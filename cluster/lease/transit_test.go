package lease

import (
	"testing"
	"time"
)

func TestAbandonedRenewals(t *testing.T) {
	const origin = time.Hour // of the voter's clock
	var transits Transits
	for _, step := range []struct {
		name            string
		incarnation     uint64
		sentAt, arrival time.Duration
		want            bool
	}{
		{"the first", 1, 0, 0, false},
		{"late, and still awaited", 1, TDefault / 4, TDefault, false},
		{"stuck in a queue", 1, TDefault / 2, 3 * TDefault, true},
		{"the next in that queue", 1, TDefault, 4 * TDefault, true},
		{"prompt again", 1, 4 * TDefault, 4 * TDefault, false},
		{"from a process with another clock", 2, -origin, 4 * TDefault, false},
	} {
		r := Renewal{Incarnation: step.incarnation, T: TMin, SentAt: step.sentAt}
		if got := transits.IsAbandoned(origin+step.arrival, r); got != step.want {
			t.Errorf("%s: abandoned is %v", step.name, got)
		}
	}
	transits.IsAbandoned(2*origin, Renewal{Incarnation: 3})
	if len(transits.of) != 1 {
		t.Errorf("after an hour, %d incarnations are remembered", len(transits.of))
	}
}

func TestDriftAbandonsNoRenewal(t *testing.T) {
	var transits Transits
	for now := time.Duration(0); now < time.Hour; now += TMin {
		if transits.IsAbandoned(now, Renewal{Incarnation: 1, T: TMin, SentAt: ShrinkForDrift(now)}) {
			t.Fatalf("a renewal is abandoned after %v", now)
		}
	}
}
