package fsm

// hashHistorySize is how many entries back replicas can be compared: enough for a
// follower that is a few seconds behind a busy leader.
const hashHistorySize = 4096

// hashHistory is a ring buffer of the state hash after each recent entry, so that nodes
// can be compared at an index that all of them have applied.
type hashHistory struct {
	points [hashHistorySize]point
	next   int // slot for the next point
	len    int
}

type point struct{ index, hash uint64 }

func (r *hashHistory) reset() { r.next, r.len = 0, 0 }

// add records the state hash at one log index. Indexes must increase.
func (r *hashHistory) add(p point) {
	r.points[r.next] = p
	r.next = (r.next + 1) % hashHistorySize
	r.len = min(r.len+1, hashHistorySize)
}

// at returns the i-th point, 0 being the oldest.
func (r *hashHistory) at(i int) point {
	return r.points[(r.next-r.len+i+hashHistorySize)%hashHistorySize]
}

// findAtOrBefore returns the last point at or before index. It returns false if index is after
// the newest point or before the oldest.
func (r *hashHistory) findAtOrBefore(index uint64) (point, bool) {
	if r.len == 0 || index > r.at(r.len-1).index || index < r.at(0).index {
		return point{}, false
	}
	lo, hi := 0, r.len-1 // at(lo).index <= index
	for lo < hi {
		mid := (lo + hi + 1) / 2
		if r.at(mid).index <= index {
			lo = mid
		} else {
			hi = mid - 1
		}
	}
	return r.at(lo), true
}
