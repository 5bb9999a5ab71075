package store

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// leaseWaitUS is how long, in microseconds, a recovered cluster waits before it gives any session an owner. Workers of
// the former cluster may answer queries until their leases end, so the wait covers the longest possible lease on the
// slowest possible clock (lease.VoterWait).
const leaseWaitUS = uint64(6 * time.Second / time.Microsecond)

// recoveredWaitBytesMax is the size of the rewritten timers at which a recovery stores its batch of sessions early.
const recoveredWaitBytesMax = 16 << 20

// Recovery holds the parameters for creating a new cluster from the state of a cluster
// that was backed up or has lost its majority (S1).
type Recovery struct {
	// ClusterID is the id of the new cluster. If only some cells of a cluster are recovered, it is the cluster's
	// present id.
	ClusterID []byte
	// LogID is a new random id for the cell's Raft log. It is needed only in a cluster of several cells.
	LogID []byte
	// Floor is the highest epoch that any external system may have seen, or 0. The new
	// cluster's epochs are higher.
	Floor uint64
	// Index is the log index of the new state. It must be above Store.Index.
	Index uint64
	// Voter is the id of the new cluster's only Raft voter.
	Voter string
	// Root is the encrypted root key from which the new cluster derives its shared keys. It must have been encrypted
	// for the generation that NextKeyringGeneration returns. Nonce is a random id of that generation.
	Root, Nonce []byte
	// WallUS is the time of the recovery in Unix microseconds, and By names who has requested it. Both are recorded for
	// operators. The jump of log time up to WallUS needs no further confirmation.
	WallUS int64
	By     string
	// RedisBudget and DiskBudget are the new cluster's limits on the bytes of the Redis keys, and of all data. 0
	// keeps the former limit.
	RedisBudget, DiskBudget uint64
	// NoBackups removes the destination from the backup policy.
	NoBackups bool
	// IsCopy is set if the new cluster runs beside its original. It has no API tokens, and its alarms and tasks wait for an operator.
	IsCopy bool
	// PredatesLockOut is set if the state is older than a lock-out, in which an operator has shut a stolen machine out
	// of the cluster. The thief may have changed its settings. So backups are paused, and all access rules are removed
	// unless they are those of the founding.
	PredatesLockOut bool
	// PausesTTLs is set if the time between the state and the start of the new cluster must not count for the TTLs of
	// sessions, nor for the waits of tasks. In a state that has no record of the wall clock, each running TTL
	// begins again instead.
	PausesTTLs bool
	// EndsLogins removes all logins of web servers. The state may have logins that have ended since, and replaced cookies.
	EndsLogins bool
	Later      LaterAccess
}

// RecoverAsNewCluster turns the state into the state of a new cluster, in which no node of the former cluster can act.
// It replaces the cluster id and the shared keys, fences every incarnation, ends migrations and jobs, detaches all
// clients, marks each session as set back to an older state (see wire.Life), and adds state.EpochLeap to the epoch
// counter. No session gets an owner until every lease of the former cluster has expired.
//
// In a cluster of several cells, the cell serves only after it has also agreed with the other cells; see
// cell_recovery.go. A cell that stays in its cluster keeps the cluster's id and keys.
//
// RecoverAsNewCluster is not a log command: it runs before the new log exists. It fails with BAD_REQUEST, and changes
// nothing, if b.Floor is out of bounds or a field of b is missing.
func (s *Store) RecoverAsNewCluster(b Recovery) error {
	next, isCell := max(s.Epochs(), b.Floor), s.Cells().Enabled()
	newCluster := !slices.Equal(b.ClusterID, s.Cluster().GetClusterId())
	hasOwnID := validLabel(b.ClusterID) && newCluster
	if isCell { // it may keep the id of its cluster, but its log needs one too
		hasOwnID = validLabel(b.ClusterID) && validLabel(b.LogID)
	}
	hasKeys := len(b.Root) == wire.WrappedRootBytes && validLabel(b.Nonce)
	switch {
	case next > state.EpochMax-state.EpochLeap:
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the epochs cannot begin above %d: at most %d is possible",
			next,
			uint64(state.EpochMax-state.EpochLeap),
		)
	case !hasOwnID, !hasKeys, b.Voter == "", b.Index <= s.Index():
		return wire.Errorf(wire.Code_BAD_REQUEST, "a new cluster needs an id, keys, a voter and a log index of its own")
	}
	const why = "another cluster began from this state"
	tx := s.machine.Begin(b.Index, b.WallUS)
	tx.RaiseEpochs(next + state.EpochLeap)
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.ClusterId = b.ClusterID
		row.FeatureLevel = max(row.FeatureLevel, wire.OldestPeerLevel)
		row.RedisBudget = cmp.Or(b.RedisBudget, row.RedisBudget)
		row.DiskBudget = cmp.Or(b.DiskBudget, row.DiskBudget)
		row.VoterConfig, row.Voters, row.AssignAfterUs = b.Index, []string{b.Voter}, state.SaturatingAdd(tx.TimeUS(), leaseWaitUS)
		if clock := row.WallClock; clock != nil {
			clock.PendingUs, clock.PendingSinceUs = 0, 0
			clock.Wait = 0
			clock.Clocks = []*wire.VoterClock{recordOfDate(clock, b.Voter)}
			clock.ConfirmedUs = uint64(max(b.WallUS-int64(tx.EntryTimeUS())-clock.OffsetUs, 0))
		}
		if b.PredatesLockOut && slices.ContainsFunc(row.Access.GetRules(), func(r *wire.AccessRule) bool { return r.GetMaker() != "" }) {
			row.Access = nil // all, because keys without their audience would admit more
		}
		if newCluster {
			row.Keys = []*wire.KeyGeneration{
				{
					Generation: tx.NextKeyringGeneration(),
					Root:       b.Root,
					Nonce:      b.Nonce,
					Kinds:      wire.KeyKindsAll,
					MadeUs:     tx.TimeUS(),
					WallUs:     b.WallUS,
					By:         truncateNote(b.By),
				},
			}
		}
	})
	revoked := b.Later.apply(tx)
	if b.IsCopy {
		isolateCopy(tx)
	}
	beginNewChain(tx, b)
	endMigrationsAndJobs(tx, why)
	for _, w := range tx.Workers() { // a worker that registers again becomes active
		update(tx, state.Workers, w, func(w *wire.WorkerRow) {
			w.State, w.UntilRegister, w.Reason, w.Job = wire.WorkerState_WORKER_STATE_FENCED, true, why, 0
		})
	}
	if isCell {
		s.takeParcelsBack(tx)
		beginCellRecovery(tx, b, newCluster)
	}
	s.recoverSessions(tx, b, revoked)
	refuseImports(tx)
	for _, t := range tx.JoinTokens() { // they name the former cluster
		state.JoinTokens.Delete(tx, t)
	}
	s.machine.Commit()
	return nil
}

// recordOfDate returns the record for the clock of a new cluster's voter. That clock counts as right, so it measures the outage
// from the former cluster's date. If all clocks that showed that date had stepped back, it can undo their step.
func recordOfDate(clock *wire.WallClock, voter string) *wire.VoterClock {
	record := &wire.VoterClock{Node: voter, OffsetUs: clock.GetOffsetUs()}
	atDate := slices.DeleteFunc(slices.Clone(clock.GetClocks()), func(c *wire.VoterClock) bool { return !clock.ShowsDate(c) })
	if len(atDate) > 0 {
		least := slices.MinFunc(atDate, func(a, b *wire.VoterClock) int { return cmp.Compare(a.GetBehindUs(), b.GetBehindUs()) })
		record.BehindUs, record.RecentUntilUs = least.GetBehindUs(), least.GetRecentUntilUs()
	}
	return record
}

// endMigrationsAndJobs aborts all migrations that have not pivoted, completes those that have, and cancels all drains
// and rebalances. The parameter why is the reason that is recorded.
func endMigrationsAndJobs(tx *state.Tx, why string) {
	for _, m := range tx.ActiveMigrations() {
		if m.Phase == wire.Phase_PHASE_BEGUN {
			abortMigration(tx, m, why)
		} else {
			update(tx, state.Migrations, m, func(m *wire.Migration) { m.Phase, m.EndedUs = wire.Phase_PHASE_COMPLETED, tx.TimeUS() })
		}
	}
	for _, j := range tx.OpenJobs() {
		endJob(tx, &wire.EndJob{Job: j.Id, State: wire.JobState_JOB_STATE_CANCELLED, Reason: why})
	}
	tx.Flush()
}

// recoverSessions calls markRecovered for every session, and stores the changes in batches. It ends the logins of revoked users.
func (s *Store) recoverSessions(tx *state.Tx, b Recovery, revoked map[string]bool) {
	recordsPause := b.PausesTTLs && tx.WallClock() != nil
	for batch, _ := nextSessions(tx, ""); len(batch) > 0; batch, _ = nextSessions(tx, batch[len(batch)-1].ID) {
		waitBytes := 0
		for i, header := range batch {
			if waitBytes >= recoveredWaitBytesMax {
				batch = batch[:i]
				break
			}
			if header.IsLogin() && (b.EndsLogins || revoked[header.User]) {
				endLogin(tx, header)
				continue
			}
			if b.IsCopy && header.HasTimers() {
				holdWork(tx, header, b.WallUS)
				waitBytes += header.StateBytes()
			}
			switch {
			case recordsPause:
				tx.PrepareExpiryForRestore(header)
				waitBytes += tx.PrepareWaitsForRestore(header)
			case b.PausesTTLs && tx.ExpiryOf(header) > tx.TimeUS():
				header.ResetTTL(tx.Cluster().GetAssignAfterUs()) // the next jump restarts a TTL that begins after the state
			}
			markRecovered(tx, header)
			state.Sessions.Put(tx, header)
		}
		s.machine.CommitPart()
	}
	if recordsPause {
		tx.UpdateCluster(func(row *wire.ClusterRow) {
			row.WallClock.Jumps = nil
			row.WallClock.RestoredUs = tx.TimeUS()
		})
	}
}

// CountWaits returns the number of tasks that are in a wait or a sleep. It reads all sessions, so it is only for a state
// on which no node runs.
func (s *Store) CountWaits() (n int) {
	for header := range state.Sessions.All(s.Reader) {
		n += len(s.Waits(header))
	}
	return n
}

// currentRecovery returns the value of Session.Recovery for the sessions that this Raft log opens or recovers. The
// value differs after each recovery, so a client can tell that its session was set back to an older state (see
// wire.Life). It is never 0.
func currentRecovery(tx *state.Tx) uint32 { return max(uint32(hashOfLog(tx)), 1) }

// markRecovered records that a session was set back to an older state than its clients may have seen. It ends the
// attachments; the TTL then begins when the clients have had time to reconnect. In a cluster of several cells, whose id
// may stay the same, it also drops the deduplication windows. Otherwise a client's next write would wait for ever for
// its earlier writes, which the recovery has lost.
func markRecovered(tx *state.Tx, s *state.Session) {
	if s.HasAttachedClient() {
		detachAllClients(tx, s, leaseWaitUS+state.ReconnectGraceUS)
		s.Change = tx.Position()
	}
	s.Recovery = currentRecovery(tx)
	for tx.Cells().Enabled() && len(s.Windows) > 0 {
		tx.DropWindow(s, s.Windows[len(s.Windows)-1].Client)
	}
}
