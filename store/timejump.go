package store

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetSyncTime, applySyncTime,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersAwait})
}

// Entries carry elapsed time, which stands still while the cluster is down. Log time is the time of entries plus all
// jumps, which make up for outages (S12).

const (
	// jumpsKept is how many jumps of log time are remembered. Log time jumps ahead after an outage of the whole
	// cluster, and the record of a jump restarts the TTLs that began between the outage's start and the jump. A jump
	// that is no longer recorded does not extend any session's TTL.
	jumpsKept = 16
	// wallOffsetMaxUS is the largest difference between Unix time and the time in log entries that a SyncTime may
	// report, in microseconds. It is 9,000 years, and only keeps sums from overflowing.
	wallOffsetMaxUS = 1 << 58
)

// applySyncTime compares the voters' wall clocks with log time, which stands still while the cluster is down. If the
// wall clocks have run ahead, log time jumps by the difference, so that TTLs and timers count the outage (S12).
func applySyncTime(tx *state.Tx, c *wire.SyncTime, res *wire.Result) {
	_, known := wire.JumpDecision_name[int32(c.GetDecision())]
	switch old := tx.WallClock(); {
	case !known || c.GetOffsetUs() == 0 || c.GetOffsetUs() > wallOffsetMaxUS || c.GetOffsetUs() < -wallOffsetMaxUS:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetReplacesUs() != old.GetOffsetUs():
		res.Code = wire.Code_CHANGE_MISMATCH
	case old == nil:
		tx.UpdateCluster(func(row *wire.ClusterRow) {
			row.WallClock = &wire.WallClock{OffsetUs: c.GetOffsetUs(), Several: c.GetSeveral(), Clocks: proto.CloneOf(c).GetClocks()}
		})
		reconcileArchiveClock(tx, clockReport{sinceUS: tx.EntryTimeUS()})
	default:
		report := clockReport{
			sinceUS:     entryTimeAt(old, min(cmp.Or(c.GetSinceUs(), tx.TimeUS()), tx.TimeUS())),
			atElection:  c.GetAtElection(),
			isConfirmed: c.GetDecision() == wire.JumpDecision_JUMP_DECISION_CONFIRM,
		}
		gapUS := c.GetOffsetUs() - old.GetOffsetUs()
		var jumpUS uint64
		tx.UpdateCluster(func(row *wire.ClusterRow) { jumpUS = syncClock(row.WallClock, c, tx.TimeUS()) })
		if jumpUS > 0 {
			postponeDeadlines(tx, jumpUS)
			tx.AdvanceTime(jumpUS)
			reduceOpenClockLead(tx, jumpUS)
			res.TimeUs = tx.TimeUS()
			tx.Emit(state.Event{Kind: state.EventTimeJumped})
		}
		isDismissed := c.GetDecision() == wire.JumpDecision_JUMP_DECISION_DISMISS && !tx.IsAtLevel5() // there it means ADJUST
		if isDismissed && gapUS >= wire.TimeJumpMin.Microseconds() {
			shortenTokens(tx, uint64(gapUS))
		}
		reconcileArchiveClock(tx, report)
	}
}

// entryTimeAt converts a recent log time to the time of entries, which lacks the jumps up to then.
func entryTimeAt(clock *wire.WallClock, logTimeUS uint64) uint64 {
	jumpedUS := clock.GetJumpedUs()
	for _, j := range clock.GetJumps() {
		if logTimeUS < j.GetToUs() {
			jumpedUS -= j.GetToUs() - j.GetFromUs()
		}
	}
	return state.TimeLeft(logTimeUS, jumpedUS)
}

// syncClock records in clock the wall-clock time that the SyncTime c reports, and returns by how many microseconds log
// time must jump ahead to make up for an outage, or 0. nowUS is the present log time. A jump that is very long is only
// recorded as pending until an operator confirms or dismisses it.
func syncClock(clock *wire.WallClock, c *wire.SyncTime, nowUS uint64) (jumpUS uint64) {
	gap := c.GetOffsetUs() - clock.OffsetUs
	outage := gap >= wire.TimeJumpMin.Microseconds()
	if clock.PendingUs == 0 {
		clock.PendingSinceUs = min(c.GetSinceUs(), nowUS)
	}
	since := clock.PendingSinceUs
	mustWait := c.GetWait() != wire.JumpWait_JUMP_WAIT_UNSPECIFIED || gap > clock.JumpLimitUS(c.GetSeveral())
	if c.GetDecision() == wire.JumpDecision_JUMP_DECISION_UNSPECIFIED && mustWait {
		clock.PendingUs, clock.Wait = uint64(max(gap, 1)), c.GetWait()
		return 0
	}
	clock.OffsetUs, clock.Several = c.GetOffsetUs(), c.GetSeveral()
	clock.PendingUs, clock.PendingSinceUs, clock.ConfirmedUs = 0, 0, 0
	clock.Wait = 0
	if len(c.GetClocks()) > 0 {
		clock.Clocks = proto.CloneOf(c).GetClocks()
	}
	if !outage || c.GetDecision() == wire.JumpDecision_JUMP_DECISION_ADJUST {
		return 0
	}
	restoredUS := clock.RestoredUs
	clock.RestoredUs = 0
	if c.GetDecision() == wire.JumpDecision_JUMP_DECISION_DISMISS {
		return 0
	}
	clock.JumpedUs += uint64(gap)
	clock.Jumps = append(
		clock.Jumps[max(0, len(clock.Jumps)+1-jumpsKept):],
		&wire.TimeJump{SinceUs: since, FromUs: nowUS, ToUs: nowUS + uint64(gap), RestoredUs: restoredUS},
	)
	return uint64(gap)
}

// shortenTokens brings the ends of API tokens and join tokens closer by a gap that an operator has dismissed. They are log
// times, but must follow the date.
func shortenTokens(tx *state.Tx, gapUS uint64) {
	var former, shortened []*wire.APIToken
	for _, t := range tx.APITokens() {
		if t.GetExpiresUs() == 0 {
			continue
		}
		former = append(former, t)
		t = proto.CloneOf(t)
		if t.ExpiresUs = state.TimeLeft(t.ExpiresUs, gapUS); t.ExpiresUs > tx.TimeUS() {
			shortened = append(shortened, t)
		}
	}
	if len(former) > 0 {
		tx.ChangeAPITokens(former, shortened)
		tx.Emit(state.Event{Kind: state.EventAPITokens})
	}
	for _, t := range tx.JoinTokens() {
		if !state.IsUsedUp(t) && t.GetExpiresUs() > tx.TimeUS() {
			update(tx, state.JoinTokens, t, func(t *wire.JoinToken) { t.ExpiresUs = max(state.TimeLeft(t.ExpiresUs, gapUS), tx.TimeUS()) })
		}
	}
}

// postponeDeadlines is called before log time jumps ahead by jumpUS to make up for an outage. It moves by the same
// amount the deadlines that the jump must not bring closer: the wait for a former cluster's leases, the deadlines of
// migrations and jobs, and the time in which a node may repeat its use of a join token. The records of closed sessions
// need no change, because their expiry ignores jumps.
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

// reduceOpenClockLead is called when log time jumps ahead by jumpUS after an outage. The deadlines for opening sessions
// refer to the open clock, which is log time plus a lead that keeps it up with the other cells. Those cells may already
// have raised this cell's lead by the length of the outage. So the lead is reduced by the jump; otherwise the outage
// would count twice, and tokens for opening sessions would expire early in all cells.
func reduceOpenClockLead(tx *state.Tx, jumpUS uint64) {
	if lead := tx.Cells().OpenClockOffsetUS(); lead > 0 {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = lead - min(lead, jumpUS) })
	}
}
