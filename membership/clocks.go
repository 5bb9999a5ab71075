package membership

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// clockTolerance is the largest clock difference that is ignored. Probes with a
// longer round trip are not used to compare clocks.
const clockTolerance = 2 * time.Second

// ClockAhead returns how far this node's wall clock is ahead of the majority's;
// a negative result means behind. It returns 0 unless a majority differs by
// more than two seconds.
func (m *Members) ClockAhead() time.Duration { return m.table.clockAhead() }

func (t *table) clockAhead() time.Duration {
	now := t.wallMinusBootClock()
	t.mu.Lock()
	defer t.mu.Unlock()
	ahead := []time.Duration{0} // the first element is this node itself, whose offset is 0
	for _, e := range t.members {
		if e.sinceBoot != 0 && e.state != Left {
			ahead = append(ahead, now-e.sinceBoot)
		}
	}
	slices.Sort(ahead)
	// With an even number of nodes, both medians must show the difference.
	low, high := ahead[(len(ahead)-1)/2], ahead[len(ahead)/2]
	switch {
	case low > clockTolerance:
		return low
	case high < -clockTolerance:
		return high
	}
	return 0
}

// wallMinusBootClock returns this node's wall clock minus its boot-time clock. Relative
// to the boot-time clock, another node's time can be compared long after it was
// received, even if this node's wall clock has jumped since.
func (t *table) wallMinusBootClock() time.Duration {
	return time.Duration(t.clock.Wall().UnixNano()) - env.BootTime(t.clock)
}

// recordClock records the wall clock in a probe response, if it has one.
func (t *table) recordClock(e *entry, rtt time.Duration, payload []byte) {
	var wall time.Time
	if rtt < clockTolerance && len(payload) > 0 && wall.UnmarshalBinary(payload) == nil {
		e.sinceBoot = time.Duration(wall.UnixNano()) - env.BootTime(t.clock)
	}
}
