package store

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// EpochLeap is added to the epoch counter of a recovered cluster. It exceeds the
	// number of epochs that the former cluster can have used since a backup.
	EpochLeap = 1 << 32
	// EpochMax bounds the counter, so that epochs are exact in every JSON reader.
	EpochMax = 1<<53 - 1
	// leaseWaitUS is how long a recovered cluster gives no session an owner: the
	// longest possible lease on the slowest possible clock (lease.VoterWait).
	leaseWaitUS = uint64(6 * time.Second / time.Microsecond)
	// reconnectGraceUS is how long clients have after that to find the recovered
	// cluster. No session expires earlier, unless its TTL passed while the cluster was down.
	reconnectGraceUS = uint64(time.Minute / time.Microsecond)
)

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
	// ByteBudget is the new cluster's byte budget; 0 keeps the former budget.
	ByteBudget uint64
}

// NextKeyringGeneration returns the number of the keyring's next generation.
func (s *Store) NextKeyringGeneration() uint64 {
	if len(s.keys) == 0 {
		return 1
	}
	return s.keys[len(s.keys)-1].number + 1
}

// RecoverAsNewCluster turns the state into the state of a new cluster, in which no node of the
// former cluster can act. It replaces the cluster id and the keyring, fences every
// incarnation, ends migrations and jobs, detaches sessions, changes their wire.Life, and adds EpochLeap to the
// epoch counter. No session gets an owner until every lease of the former cluster has
// expired.
//
// A cell is recovering afterwards; see cell_recovery.go. If it stays in its cluster, it keeps the keyring.
//
// RecoverAsNewCluster is not a log command: it runs before the new log exists. It fails with
// BAD_REQUEST, and changes nothing, if Floor is out of bounds or a field is missing.
func (s *Store) RecoverAsNewCluster(b Recovery) error {
	next, isCell := max(s.epochs, b.Floor), s.cells.row != nil
	newCluster := !slices.Equal(b.ClusterID, s.clusterID)
	switch {
	case b.Floor > EpochMax || next > EpochMax-EpochLeap:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the epochs cannot begin above %d: at most %d is possible", next, uint64(EpochMax-EpochLeap))
	case !validLabel(string(b.ClusterID)) || !newCluster && !isCell || isCell && !validLabel(string(b.LogID)) || b.Voter == "" || b.Index <= s.index ||
		len(b.Root) != wire.WrappedRootBytes || !validLabel(string(b.Nonce)):
		return wire.Errorf(wire.Code_BAD_REQUEST, "a new cluster needs an id, keys, a voter and a log index of its own")
	}
	const why = "another cluster began from this state"
	s.index, s.position, s.wallUS = b.Index, CommandPosition(b.Index, 0), b.WallUS
	s.clusterID, s.epochs = b.ClusterID, next+EpochLeap
	if b.ByteBudget != 0 {
		s.byteBudget = b.ByteBudget
	}
	s.endMigrationsAndJobs(why)
	s.fenceAllWorkers(why)
	if isCell {
		s.beginCellRecovery(b, newCluster)
	}
	s.detachSessions()
	s.markAllRecovered()
	s.joinTokens = nil // they name the former cluster
	if newCluster {
		s.keys = []generation{{
			number: s.NextKeyringGeneration(), root: b.Root, nonce: b.Nonce, kinds: wire.KeyKindsAll, madeUS: s.timeUS, wallUS: b.WallUS, by: truncateNote(b.By),
		}}
	}
	s.voterConfig, s.voters = b.Index, []string{b.Voter}
	s.assignAfterUS = saturatingAdd(s.timeUS, leaseWaitUS)
	s.events = nil
	return nil
}

// endMigrationsAndJobs ends all unfinished migrations and jobs, with the reason why.
func (s *Store) endMigrationsAndJobs(why string) {
	for _, p := range s.ActiveMigrations() {
		m := s.migration(p.GetId())
		if m.phase == wire.Phase_PHASE_BEGUN {
			s.abortMigration(m, why)
			continue
		}
		ended := *m
		ended.phase, ended.endedUS = wire.Phase_PHASE_COMPLETED, s.timeUS
		s.setMigration(&ended)
	}
	var open []*job
	s.jobs.Scan(func(j *job) bool {
		if j.isRunningOrPaused() {
			open = append(open, j)
		}
		return true
	})
	for _, j := range open {
		s.endJob(j, wire.JobState_JOB_STATE_CANCELLED, wire.Code_OK, why, 0)
	}
}

// fenceAllWorkers fences every worker. A worker that registers again becomes active.
func (s *Store) fenceAllWorkers(why string) {
	for _, p := range s.Workers() {
		w := *s.worker(p.GetId())
		w.state, w.untilRegister, w.reason, w.job = wire.WorkerState_WORKER_STATE_FENCED, true, why, 0
		s.setWorker(&w)
	}
}

// detachSessions ends all attachments. The TTL of their sessions begins when clients have had time
// to reconnect.
func (s *Store) detachSessions() {
	var ids []string
	s.sessions.Scan(func(e slot) bool {
		if r := e.live; r != nil && r.hasAttachedClient() {
			ids = append(ids, r.id)
		}
		return true
	})
	for _, id := range ids {
		r, keys := s.beginRowEdit(s.row(id))
		s.detachAllClients(r, leaseWaitUS+reconnectGraceUS)
		r.change = s.position
		s.endRowEdit(r, keys)
	}
}

// awaitsFormerClusterLeases reports whether a recovered cluster is still waiting for the former
// cluster's leases to expire.
func (s *Store) awaitsFormerClusterLeases() bool { return s.timeUS < s.assignAfterUS }

// awaitsRecoveredClients reports whether clients may still be looking for a recovered cluster.
func (s *Store) awaitsRecoveredClients() bool {
	return s.assignAfterUS != 0 && s.timeUS < s.assignAfterUS+reconnectGraceUS
}

// AssignAfterUS returns the log time before which a recovered cluster gives no session
// an owner, or 0.
func (s *Store) AssignAfterUS() uint64 { return s.assignAfterUS }
