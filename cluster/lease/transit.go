package lease

import (
	"maps"
	"time"
)

// transitsKept is for how long Transits remembers an incarnation that sends no renewals.
const transitsKept = 2 * TMax

// Transits is a voter's estimate of how long renewals take to arrive. On a link that loses packets, seconds' worth of
// them queue up, and then trickle in. Their promises are of no use to the worker, but would put off its fence (L6).
//
// The clocks of worker and voter have different origins, so a renewal is compared with the fastest earlier renewal of
// its incarnation. A wrong estimate costs at most a fence. The zero value is ready to use. Not safe for concurrent use.
type Transits struct {
	of map[uint64]transit // by incarnation
}

// transit describes the renewals of one incarnation.
type transit struct {
	// offset is the least difference between a renewal's arrival and its Renewal.SentAt, plus what the clocks may have
	// drifted apart since.
	offset time.Duration
	at     time.Duration // when the last renewal arrived
}

// IsAbandoned records that r arrives at the time now. It reports whether r has certainly been on its way for longer
// than Patience, after which the worker no longer waits for the response.
func (t *Transits) IsAbandoned(now time.Duration, r Renewal) bool {
	offset := now - r.SentAt
	least := offset
	if last, ok := t.of[r.Incarnation]; ok {
		elapsed := now - last.at
		least = min(offset, last.offset+elapsed-ShrinkForDrift(elapsed))
	} else if t.of == nil {
		t.of = map[uint64]transit{}
	} else {
		maps.DeleteFunc(t.of, func(_ uint64, old transit) bool { return now-old.at > transitsKept })
	}
	t.of[r.Incarnation] = transit{offset: least, at: now}
	return offset-least > Patience(r.T)
}
