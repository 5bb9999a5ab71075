package store

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// leaseWaitUS is how long a recovered cluster gives no session an owner: the longest possible lease on the slowest
// possible clock (lease.VoterWait).
const leaseWaitUS = uint64(6 * time.Second / time.Microsecond)

// Recovery holds the parameters for creating a new cluster from the state of a cluster
// that was backed up or has lost its majority (S1).
type Recovery struct {
	ClusterID []byte // id of the new cluster. A cell keeps its own id, unless all cells are restored
	LogID     []byte // id of a cell's new log
	// Floor is the highest epoch that any external system may have seen, or 0. The new
	// cluster's epochs are higher.
	Floor uint64
	// Index is the log index of the new state. It must be above Store.Index.
	Index uint64
	Voter string // id of the only server
	// Root is the wrapped root key of the keyring's next generation; see NextKeyringGeneration.
	Root, Nonce []byte
	WallUS      int64 // wall-clock time of the recovery; only displayed, like By
	By          string
	// ByteBudget and DiskBudget are the new cluster's budgets; 0 keeps the former budget.
	ByteBudget, DiskBudget uint64
	// NoBackups removes the target from the backup policy, as for a copy that must not write to its original's archive.
	NoBackups bool
	// PredatesLockOut is set if a lock-out has followed the state. That pauses the backup policy, which may be the thief's.
	PredatesLockOut bool
}

// RecoverAsNewCluster turns the state into the state of a new cluster, in which no node of the
// former cluster can act. It replaces the cluster id and the keyring, fences every
// incarnation, ends migrations and jobs, detaches sessions, changes their wire.Life, and adds state.EpochLeap to the
// epoch counter. No session gets an owner until every lease of the former cluster has
// expired.
//
// A cell is recovering afterwards; see cell_recovery.go. If it stays in its cluster, it keeps the keyring.
//
// RecoverAsNewCluster is not a log command: it runs before the new log exists. It fails with
// BAD_REQUEST, and changes nothing, if Floor is out of bounds or a field is missing.
func (s *Store) RecoverAsNewCluster(b Recovery) error {
	next, isCell := max(s.Epochs(), b.Floor), s.Cells().Enabled()
	newCluster := !slices.Equal(b.ClusterID, s.Cluster().GetClusterId())
	switch {
	case next > state.EpochMax-state.EpochLeap:
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the epochs cannot begin above %d: at most %d is possible",
			next,
			uint64(state.EpochMax-state.EpochLeap),
		)
	case !validLabel(b.ClusterID) || !newCluster && !isCell || isCell && !validLabel(b.LogID) || b.Voter == "" || b.Index <= s.Index() ||
		len(b.Root) != wire.WrappedRootBytes || !validLabel(b.Nonce):
		return wire.Errorf(wire.Code_BAD_REQUEST, "a new cluster needs an id, keys, a voter and a log index of its own")
	}
	const why = "another cluster began from this state"
	tx := s.machine.Begin(b.Index, b.WallUS)
	tx.RaiseEpochs(next + state.EpochLeap)
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.ClusterId, row.ByteBudget, row.DiskBudget = b.ClusterID, cmp.Or(
			b.ByteBudget,
			row.ByteBudget,
		), cmp.Or(
			b.DiskBudget,
			row.DiskBudget,
		)
		row.VoterConfig, row.Voters, row.AssignAfterUs = b.Index, []string{b.Voter}, state.SaturatingAdd(tx.TimeUS(), leaseWaitUS)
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
	s.recoverSessions(tx)
	for _, t := range tx.JoinTokens() { // they name the former cluster
		state.JoinTokens.Delete(tx, t)
	}
	s.machine.Commit()
	return nil
}

// endMigrationsAndJobs ends all unfinished migrations and jobs, with the reason why.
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

// recoverSessions marks all sessions as recovered.
func (s *Store) recoverSessions(tx *state.Tx) {
	for batch := nextSessions(tx, "", purgeMax); len(batch) > 0; batch = nextSessions(tx, batch[len(batch)-1].ID, purgeMax) {
		for _, header := range batch {
			markRecovered(tx, header)
			state.Sessions.Put(tx, header)
		}
		s.machine.CommitPart()
	}
}

// currentRecovery returns wire.Life.Recovery for the sessions that this log opens or recovers. It is never 0.
func currentRecovery(tx *state.Tx) uint32 { return max(uint32(hashOfLog(tx)), 1) }

// markRecovered records that a session is older than a state that clients may have seen. It ends the attachments, and
// the TTL then begins when the clients have had time to reconnect. In a cell, which stays in its cluster, it also drops
// the windows: a client that is ahead of its window would wait for ever for its lost writes.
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
