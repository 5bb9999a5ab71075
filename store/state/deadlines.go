package state

import "github.com/baton-cluster/baton/store/table"

// A session's deadline is a Unix time, so neither a restore nor a handoff to another cell moves it. It is compared with the
// time of day on which the voters have agreed in the log (S12), and never with the clock of one node.

var sessionsByDeadline = &table.Index[Session]{ID: 115, Key: func(k table.Key, s *Session) table.Key {
	if s.DeadlineUS == 0 {
		return nil
	}
	return k.Uint(s.DeadlineUS).Tail(s.ID)
}}

// unixAt converts a present or future log time to Unix microseconds. Until the voters have reported their clocks, log time
// begins in 1970.
func (r *Reader) unixAt(logUS uint64) uint64 {
	return uint64(max(int64(logUS)+r.SnapshotTime().LogStartUS(), 0))
}

// HasPassed reports whether a Session.DeadlineUS has passed at the log time nowUS.
func (r *Reader) HasPassed(deadlineUS, nowUS uint64) bool {
	return deadlineUS != 0 && deadlineUS <= r.unixAt(max(nowUS, r.TimeUS()))
}

// IsPastDeadline reports whether a session only waits for the command Expire, because its deadline has passed (S16).
func (r *Reader) IsPastDeadline(s *Session) bool { return r.HasPassed(s.DeadlineUS, r.TimeUS()) }

// CountsAsExpired reports whether commands treat a session as gone, because its deadline has passed (S16). At level 5 it
// exists until Expire ends it.
func (r *Reader) CountsAsExpired(s *Session) bool { return r.IsPastDeadline(s) && !r.IsAtLevel5() }

// SessionsPastDeadline returns up to limit sessions whose deadline had passed at the log time byUS, the earliest first.
func (r *Reader) SessionsPastDeadline(byUS uint64, limit int) []Summary {
	return r.summaries(idsUntil(r, sessionsByDeadline, table.Range{}, r.unixAt(byUS), limit))
}

// firstSessionDeadline returns the log time of the earliest deadline of a session.
func (r *Reader) firstSessionDeadline() (logUS uint64, found bool) {
	key, found := sessionsByDeadline.First(r, table.Range{})
	unixUS, _ := key.CutUint()
	return r.logTimeAt(unixUS), found
}

// logTimeAt converts Unix microseconds to a log time, which is not before the present.
func (r *Reader) logTimeAt(unixUS uint64) uint64 {
	return r.TimeUS() + TimeLeft(unixUS, r.unixAt(r.TimeUS()))
}

// LastsUntil returns the earlier of a log time and the session's deadline.
func (r *Reader) LastsUntil(s *Session, logUS uint64) uint64 {
	if s.DeadlineUS == 0 {
		return logUS
	}
	return min(logUS, r.logTimeAt(s.DeadlineUS))
}

// CountEndingInJump counts, up to limit, the sessions that will have ended when the pending jump is decided at the log time
// nowUS. Deadlines always follow the clocks, and TTLs do if the jump is confirmed.
func (r *Reader) CountEndingInJump(nowUS uint64, isConfirmed bool, limit int) int {
	clock := r.WallClock()
	afterUS := nowUS + clock.GetPendingUs()
	ending := map[string]bool{}
	for _, id := range idsUntil(r, sessionsByDeadline, table.Range{}, r.unixAt(afterUS), limit) {
		ending[id] = true
	}
	if !isConfirmed || clock.GetRestoredUs() != 0 {
		afterUS = nowUS
	}
	for _, id := range idsUntil(r, sessionsByExpiry, table.Range{}, afterUS, limit) {
		s := r.Header(id)
		endUS := r.ExpiryOf(s)
		restarts := TimeLeft(endUS, s.lifeUS()) > clock.GetPendingSinceUs() // see ExpiryOf
		if endUS <= nowUS || endUS <= afterUS && !restarts {
			ending[id] = true
		}
	}
	return min(len(ending), limit)
}
