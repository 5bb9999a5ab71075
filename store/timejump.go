package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetSyncTime, applySyncTime, properties{1, afterInit, anyCell, runsInRecovery, followersAwait})
}

// Entries carry elapsed time, which stands still while the cluster is down. Log time is the time of entries plus all
// jumps, which make up for outages (S12).

const (
	// jumpsKept bounds the recorded jumps of log time. A jump that is no longer recorded does not extend any session's TTL.
	jumpsKept = 16
	// wallOffsetMaxUS bounds the offset of a SyncTime, so that no sum overflows. It is 9,000 years.
	wallOffsetMaxUS = 1 << 58
)

func applySyncTime(tx *state.Tx, c *wire.SyncTime, res *wire.Result) {
	_, known := wire.JumpDecision_name[int32(c.GetDecision())]
	switch old := tx.WallClock(); {
	case !known || c.GetOffsetUs() == 0 || c.GetOffsetUs() > wallOffsetMaxUS || c.GetOffsetUs() < -wallOffsetMaxUS:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetReplacesUs() != old.GetOffsetUs():
		res.Code = wire.Code_CHANGE_MISMATCH
	case old == nil:
		tx.UpdateCluster(func(row *wire.ClusterRow) {
			row.WallClock = &wire.WallClock{OffsetUs: c.GetOffsetUs(), Several: c.GetSeveral()}
		})
	default:
		var jumpUS uint64
		tx.UpdateCluster(func(row *wire.ClusterRow) { jumpUS = syncClock(row.WallClock, c, tx.TimeUS()) })
		if jumpUS > 0 {
			postponeDeadlines(tx, jumpUS)
			tx.AdvanceTime(jumpUS)
			reduceOpenClockLead(tx, jumpUS)
			res.TimeUs = tx.TimeUS()
			tx.Emit(Event{Kind: EventTimeJumped})
		}
	}
}

// syncClock records a SyncTime at log time nowUS in clock, and returns the jump that log time must make.
func syncClock(clock *wire.WallClock, c *wire.SyncTime, nowUS uint64) (jumpUS uint64) {
	gap := c.GetOffsetUs() - clock.OffsetUs
	outage := gap >= wire.TimeJumpMin.Microseconds()
	if clock.PendingUs == 0 {
		clock.PendingSinceUs = min(c.GetSinceUs(), nowUS)
	}
	since := clock.PendingSinceUs
	if c.GetDecision() == wire.JumpDecision_JUMP_DECISION_UNSPECIFIED {
		// A single clock must not lower the offset either: the next correct report would then jump.
		doubtful := clock.Several && !c.GetSeveral()
		if outage && (doubtful || gap > wire.TimeJumpMax.Microseconds()) {
			clock.PendingUs = uint64(gap)
			return 0
		}
		if doubtful {
			clock.PendingUs, clock.PendingSinceUs = 0, 0
			return 0
		}
	}
	clock.OffsetUs, clock.Several, clock.PendingUs, clock.PendingSinceUs = c.GetOffsetUs(), c.GetSeveral(), 0, 0
	if !outage || c.GetDecision() == wire.JumpDecision_JUMP_DECISION_DISMISS {
		return 0
	}
	clock.JumpedUs += uint64(gap)
	clock.Jumps = append(
		clock.Jumps[max(0, len(clock.Jumps)+1-jumpsKept):],
		&wire.TimeJump{SinceUs: since, FromUs: nowUS, ToUs: nowUS + uint64(gap)},
	)
	return uint64(gap)
}

// postponeDeadlines adds an imminent jump to the deadlines that must not use it: the wait for a former cluster's leases,
// migrations, jobs, and the time in which the use of a join token may be repeated. Closed records need no change, because
// they go by the time of entries.
func postponeDeadlines(tx *state.Tx, jumpUS uint64) {
	if tx.AwaitsRecoveredClients() {
		tx.UpdateCluster(func(row *wire.ClusterRow) { row.AssignAfterUs += jumpUS })
	}
	for _, m := range tx.ActiveMigrations() {
		update(tx, state.Migrations, m, func(m *wire.Migration) {
			m.BegunUs, m.DeadlineUs = m.BegunUs+jumpUS, state.SaturatingAdd(m.DeadlineUs, jumpUS)
		})
	}
	for _, j := range tx.OpenJobs() {
		updateJob(tx, j.Id, func(j *wire.Job) {
			j.BegunUs += jumpUS
			if j.DeadlineUs != 0 {
				j.DeadlineUs = state.SaturatingAdd(j.DeadlineUs, jumpUS)
			}
		})
	}
	for _, t := range tx.JoinTokens() {
		if state.IsUsedUp(t) {
			update(tx, state.JoinTokens, t, func(t *wire.JoinToken) { t.ExpiresUs += jumpUS })
		}
	}
}

// reduceOpenClockLead takes a jump of log time out of the open clock's lead. Other cells may have raised the open clock by
// the outage already, which would then count twice and end the open tokens of all cells early.
func reduceOpenClockLead(tx *state.Tx, jumpUS uint64) {
	if lead := tx.Cells().OpenClockOffsetUS(); lead > 0 {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = lead - min(lead, jumpUS) })
	}
}
