package streams

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Expire abandons the streams whose clients have been absent for wire.StreamAbsenceMax, and marks them for release after
// wire.StreamRetention. It returns the time until it must be called again, or 0 if no client is absent. If the log is
// delayed, clients cannot attach, so the time since the last call does not count as absence.
func (t *Table) Expire(now time.Duration, logTimeUS uint64, isLogDelayed bool) (next time.Duration) {
	for _, s := range t.streams {
		if s.follower != nil || s.release != nil {
			continue
		}
		if isLogDelayed && !s.isAbandoned {
			s.absentSince = min(now, s.absentSince+now-t.expiredAt)
		}
		left := s.absentSince + wire.StreamAbsenceMax - now
		if s.record.GetParked() {
			left = time.Duration(int64(s.timer.GetDueUs()-logTimeUS)) * time.Microsecond
		} else if left <= 0 {
			s.isAbandoned = true
			left += wire.StreamRetention // if its close hook keeps failing, the stream is never parked
		}
		if left > 0 {
			next = min(left, cmp.Or(next, left))
		} else {
			s.releaseAs(endAbsent)
		}
	}
	t.expiredAt = now
	return next
}

// NeedsOwner reports whether a stream is not parked, so that the session must stay active.
func (t *Table) NeedsOwner() bool {
	return slices.ContainsFunc(t.streams, func(s *stream) bool { return !s.record.GetParked() })
}

// ReleaseAbandoned marks all abandoned streams for release, and reports whether any was not marked yet.
func (t *Table) ReleaseAbandoned() (hasMarked bool) {
	for _, s := range t.streams {
		if s.isAbandoned && s.release == nil {
			s.releaseAs(endAbsent)
			hasMarked = true
		}
	}
	return hasMarked
}

// UrgentSteps returns the releases of abandoned streams, for whose space another Write may wait.
func (t *Table) UrgentSteps() (steps []Step) {
	for _, s := range t.streams {
		if s.isAbandoned && s.release != nil {
			steps = append(steps, Step{Timer: s.timer.GetId(), Identity: s.record.GetIdentity(), Release: s.release})
		}
	}
	return steps
}

// Absent returns the ids of the streams that are abandoned or whose tabs are not connected, the longest absent first.
func (t *Table) Absent(isConnected func(tab string) bool) []string {
	var parked, others []string
	for _, s := range t.streams {
		if s.isAbandoned && s.record.GetParked() {
			parked = append(parked, s.id)
		} else if s.isAbandoned || s.follower == nil && !isConnected(s.record.GetTab()) {
			others = append(others, s.id)
		}
	}
	slices.SortStableFunc(parked, func(a, b string) int { return cmp.Compare(t.byID[a].timer.GetDueUs(), t.byID[b].timer.GetDueUs()) })
	slices.SortStableFunc(others, func(a, b string) int { return cmp.Compare(t.byID[a].absentSince, t.byID[b].absentSince) })
	return append(parked, others...)
}
