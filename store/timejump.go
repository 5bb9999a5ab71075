package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Entries carry elapsed time, which stands still while the cluster is down. Log time is the time
// of entries plus all jumps, which make up for outages (S12).

const (
	// jumpsKept bounds the recorded jumps of log time. A jump that is no longer recorded does not extend
	// any session's TTL.
	jumpsKept = 16
	// wallOffsetMaxUS bounds the offset of a SyncTime, so that no sum overflows. It is 9,000 years.
	wallOffsetMaxUS = 1 << 58
)

// WallClock returns the record of the voters' wall clocks and of jumps, or nil if there is none yet.
// The caller must not modify it.
func (s *Store) WallClock() *wire.WallClock { return s.wallClock }

// JumpedUS returns the total of all jumps: log time minus the time of entries.
func (s *Store) JumpedUS() uint64 { return s.wallClock.GetJumpedUs() }

// EntryTimeUS returns log time without its jumps.
func (s *Store) EntryTimeUS() uint64 { return s.timeUS - s.JumpedUS() }

// LastJumpEndUS returns the log time at which the last jump ended, or 0.
func (s *Store) LastJumpEndUS() uint64 {
	if jumps := s.wallClock.GetJumps(); len(jumps) > 0 {
		return jumps[len(jumps)-1].GetToUs()
	}
	return 0
}

func (s *Store) applySyncTime(c *wire.SyncTime, res *wire.Result) {
	old := s.wallClock
	_, known := wire.JumpDecision_name[int32(c.GetDecision())]
	switch {
	case !known || c.GetOffsetUs() == 0 || c.GetOffsetUs() > wallOffsetMaxUS || c.GetOffsetUs() < -wallOffsetMaxUS:
		res.Code = wire.Code_BAD_REQUEST
		return
	case c.GetReplacesUs() != old.GetOffsetUs():
		res.Code = wire.Code_CHANGE_MISMATCH
		return
	case old == nil:
		s.wallClock = &wire.WallClock{OffsetUs: c.GetOffsetUs(), Several: c.GetSeveral()}
		return
	}
	next := proto.CloneOf(old)
	s.wallClock = next
	gap := c.GetOffsetUs() - old.GetOffsetUs()
	outage := gap >= wire.TimeJumpMin.Microseconds()
	if old.GetPendingUs() == 0 {
		next.PendingSinceUs = min(c.GetSinceUs(), s.timeUS)
	}
	since := next.PendingSinceUs
	if c.GetDecision() == wire.JumpDecision_JUMP_DECISION_UNSPECIFIED {
		// A single clock must not lower the offset either: the next correct report would then jump.
		doubtful := old.GetSeveral() && !c.GetSeveral()
		if outage && (doubtful || gap > wire.TimeJumpMax.Microseconds()) {
			next.PendingUs = uint64(gap)
			return
		}
		if doubtful {
			next.PendingUs, next.PendingSinceUs = 0, 0
			return
		}
	}
	next.OffsetUs, next.Several, next.PendingUs, next.PendingSinceUs = c.GetOffsetUs(), c.GetSeveral(), 0, 0
	if outage && c.GetDecision() != wire.JumpDecision_JUMP_DECISION_DISMISS {
		next.JumpedUs += uint64(gap)
		next.Jumps = append(next.Jumps[max(0, len(next.Jumps)+1-jumpsKept):], &wire.TimeJump{SinceUs: since, FromUs: s.timeUS, ToUs: s.timeUS + uint64(gap)})
		s.postponeDeadlines(uint64(gap))
		s.timeUS += uint64(gap)
		s.reduceOpenClockLead(uint64(gap))
		res.TimeUs = s.timeUS
		s.emitEvent(Event{Kind: EventTimeJumped})
	}
}

// postponeDeadlines adds an imminent jump to the deadlines that must not use it: the wait for a former
// cluster's leases, migrations, jobs, and the time in which the use of a join token may be repeated.
// Closed records need no change, because they go by the time of entries.
func (s *Store) postponeDeadlines(jumpUS uint64) {
	if s.awaitsRecoveredClients() {
		s.assignAfterUS += jumpUS
	}
	for _, id := range s.open.Items() {
		m := *s.migration(id)
		m.begunUS, m.deadlineUS = m.begunUS+jumpUS, saturatingAdd(m.deadlineUS, jumpUS)
		s.setMigration(&m)
	}
	for _, id := range s.openJobs.Items() {
		s.updateJob(id, func(j *job) {
			if j.begunUS += jumpUS; j.deadlineUS != 0 {
				j.deadlineUS = saturatingAdd(j.deadlineUS, jumpUS)
			}
		})
	}
	s.joinTokens = slices.Clone(s.joinTokens)
	for i := range s.joinTokens {
		if t := &s.joinTokens[i]; t.usedUp() {
			t.expiresUS += jumpUS
		}
	}
}

// expiryOf returns the log time at which a session's TTL ends, or 0 if it does not run. A TTL that
// began after an outage but before its jump begins again at the jump's end. That covers the sessions
// that had clients during the outage. Rows are not changed by the jump, as there may be millions (S6).
func (s *Store) expiryOf(r *row) uint64 {
	if r.expiresUS < r.ttlUS { // the TTL does not run, or it began in another cell before this log did
		return r.expiresUS
	}
	start := r.expiresUS - r.ttlUS
	for _, j := range s.wallClock.GetJumps() {
		if j.GetSinceUs() < start && start < j.GetToUs() {
			start = j.GetToUs() + max(start, j.GetFromUs()) - j.GetFromUs() // keeps the clients' time to reconnect
		}
	}
	return max(r.expiresUS, saturatingAdd(start, r.ttlUS))
}

// expiredInOutage reports whether a session's TTL had passed by the end of the last jump. No command
// of its owner is accepted then, so that it cannot come back before its Expire.
func (s *Store) expiredInOutage(r *row) bool {
	end := s.LastJumpEndUS()
	return r.expiresUS != 0 && r.expiresUS <= end && s.expiryOf(r) <= end
}

func (h *hasher) addWallClock(c *wire.WallClock) {
	h.addUint64(uint64(c.GetOffsetUs()))
	h.addBool(c.GetSeveral())
	h.addUint64(c.GetJumpedUs())
	h.addUint64(c.GetPendingUs())
	h.addUint64(c.GetPendingSinceUs())
	for _, j := range c.GetJumps() {
		h.addUint64(j.GetSinceUs())
		h.addUint64(j.GetFromUs())
		h.addUint64(j.GetToUs())
	}
}
