package group

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// Fault is one reason why a running node cannot do its work.
type Fault struct {
	// Code names the kind: stopped, disk_stalled, disk_full, snapshot_failed, no_leader,
	// cut_off, behind, not_committing, not_joined, votes_pending, loading_snapshot.
	Code    string `json:"code"`
	Message string `json:"message"`
}

// The codes of the faults that a group reports.
const (
	FaultStopped  = "stopped"
	FaultStalled  = "disk_stalled"
	FaultFull     = "disk_full"
	FaultSnapshot = "snapshot_failed"
	FaultLeader   = "no_leader"
	FaultCutOff   = "cut_off"
	FaultCommit   = "not_committing"
)

// health holds what LocalFaults and LeaderFaults must remember between calls: why the node has stopped, whether the
// last snapshot failed, and when the commit index last advanced.
type health struct {
	mu       sync.Mutex
	stopped  error // why this node stopped
	snapshot error // the error of the last snapshot, or nil

	// commit is Raft's commit index at the last call of commitStalledFor.
	commit uint64
	// pending is true if the log had uncommitted entries at the last call of commitStalledFor.
	pending bool
	// since is when commitStalledFor first saw uncommitted entries at the current commit index.
	since time.Duration
}

func (h *health) recordStop(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stopped == nil {
		h.stopped = err
	}
}

func (h *health) recordSnapshotResult(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.snapshot = err
}

// commitStalledFor returns how long the commit index has not advanced although the log's
// last index is beyond it.
func (h *health) commitStalledFor(commit, last uint64, now time.Duration) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if commit != h.commit || !h.pending || last <= commit {
		h.commit, h.since = commit, now
	}
	h.pending = last > commit
	return now - h.since
}

// LocalFaults returns the faults of this node itself, or nil: it has stopped, its disk hangs or is full, or its last
// snapshot has failed. LocalFaults does no IO. It recognizes a hanging disk by the age of a pending write, and
// diskWatch makes sure that even an idle node writes regularly.
func (g *Group) LocalFaults() (out []Fault) {
	add := func(code, format string, args ...any) {
		out = append(out, Fault{code, fmt.Sprintf(format, args...)})
	}
	g.health.mu.Lock()
	stopped, snapshot := g.health.stopped, g.health.snapshot
	g.health.mu.Unlock()
	if stopped != nil {
		add(FaultStopped, "%v", stopped)
	}
	if d := g.guard.OldestPendingWriteAge(); d > g.cfg.Timings.IsolateAfter/2 {
		add(FaultStalled, "a write to the disk has not ended for %v", d.Round(time.Millisecond))
	}
	if g.DiskState() == wire.DiskFull {
		add(FaultFull, "its disk is full, so it stores no entries and serves no sessions: enlarge the disk, or delete other files there")
	}
	if snapshot != nil {
		add(FaultSnapshot, "the last snapshot could not be written: %v", snapshot)
	}
	return out
}

// LeaderFaults returns the faults in this node's relation to the leader, or nil: this node leads but commits nothing,
// its link with the leader is broken, or it has no leader. The text whyAlone is the caller's explanation of why other
// servers cannot be reached, and is appended to the messages of the last two kinds. A leader without a majority needs
// no fault of its own, because Raft makes it step down.
func (g *Group) LeaderFaults(whyAlone string) (out []Fault) {
	add := func(code, format string, args ...any) {
		out = append(out, Fault{code, fmt.Sprintf(format, args...)})
	}
	if faults := g.contactFaults(whyAlone); faults != nil {
		return faults
	}
	now, t := g.cfg.Awake.Now(), g.cfg.Timings
	switch g.raft.State() {
	case raft.Leader:
		if d := g.health.commitStalledFor(g.raft.CommitIndex(), g.raft.LastIndex(), now); d > t.IsolateAfter {
			add(FaultCommit, "this node leads, and has committed nothing for %v of what is in its log", d.Round(time.Millisecond))
		}
	case raft.Follower:
		if at := g.lastContact(); at.IsZero() {
			add(FaultLeader, "no leader was heard yet")
		} else if d := time.Since(at); d > 3*t.Heartbeat {
			add(FaultLeader, "no leader was heard for %v%s", d.Round(time.Millisecond), whyAlone)
		}
	default:
		add(FaultLeader, "this node has no leader%s", whyAlone)
	}
	return out
}

// guardedSnapshots wraps Raft's snapshot store. It records for LocalFaults whether each snapshot succeeded, and reports
// the last entry of a completed snapshot to the log. A failed snapshot is not fatal: the log keeps its entries, and
// grows.
type guardedSnapshots struct {
	raft.SnapshotStore
	health   *health
	boundary *raftlog.Boundary
}

func (s *guardedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		s.health.recordSnapshotResult(err)
		return nil, err
	}
	return &guardedSink{sink, s.health, s.boundary, raftlog.Position{Index: index, Term: term}}, nil
}

type guardedSink struct {
	raft.SnapshotSink
	health   *health
	boundary *raftlog.Boundary
	end      raftlog.Position
}

func (s *guardedSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	if err != nil {
		s.health.recordSnapshotResult(err)
	}
	return n, err
}

func (s *guardedSink) Close() error {
	err := s.SnapshotSink.Close()
	s.health.recordSnapshotResult(err)
	if err == nil {
		s.boundary.SetWritten(s.end)
	}
	return err
}
