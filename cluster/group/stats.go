package group

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/raftlog"
)

// Server is one member of the raft configuration.
type Server struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"` // management host:port
	Voter bool   `json:"voter"`
}

// Servers returns the newest raft configuration that this node knows; it may
// not be committed yet.
func (g *Group) Servers() []Server {
	r := g.opened.Load()
	if r == nil {
		return nil
	}
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	var out []Server
	for _, s := range f.Configuration().Servers {
		out = append(out, Server{ID: string(s.ID), Addr: string(s.Address), Voter: s.Suffrage == raft.Voter})
	}
	return out
}

// Stats are metrics for operators.
type Stats struct {
	State   string `json:"state"` // leader, follower, candidate, shutdown
	Term    uint64 `json:"term"`
	Applied uint64 `json:"applied"` // log indices
	Commit  uint64 `json:"commit"`
	Last    uint64 `json:"last"`
	// LastContact is how long ago this node heard its leader: 0 on the leader,
	// negative if it never has.
	LastContact time.Duration `json:"last_contact"`
	// FsyncP99 is of the writes to raft's log since the start, their syncs included;
	// an upper bound, exact to an eighth.
	FsyncP99 time.Duration `json:"fsync_p99"`
	// WriteTimes are of the same writes. CommitTimes are of this node's proposals, from
	// the queue to their results.
	WriteTimes  raftlog.Distribution `json:"write_times"`
	CommitTimes raftlog.Distribution `json:"commit_times"`
	// LogWrites is how many those were.
	LogWrites uint64 `json:"log_writes"`
	// Entries and Commands that this node put into the log as leader, and how
	// many commands an entry held.
	Entries    uint64   `json:"entries"`
	Commands   uint64   `json:"commands"`
	BatchSizes []Bucket `json:"batch_sizes"`
	// LogBytes were appended to this node's log since the start.
	LogBytes uint64 `json:"log_bytes"`
	// Pending commands wait for the log, or for its answer.
	Pending int `json:"pending"`
}

// DiskTime is how long the writes of the log and of snapshots have taken since the
// start, one to the log that is in progress included. It is quick.
func (g *Group) DiskTime() time.Duration { return g.guard.Time() }

// LogWrites is how many synced writes to the log there were since the start.
func (g *Group) LogWrites() uint64 { return g.guard.Syncs() }

// Stats returns a snapshot of the figures.
func (g *Group) Stats() Stats {
	s := Stats{
		State:      stateName(g.raft.State()),
		Term:       g.raft.CurrentTerm(),
		Applied:    g.raft.AppliedIndex(),
		Commit:     g.raft.CommitIndex(),
		Last:       g.raft.LastIndex(),
		FsyncP99:   g.guard.SyncTime(0.99),
		WriteTimes: g.guard.SyncTimes(), CommitTimes: g.prop.times.Distribution(),
		LogWrites:  g.guard.Syncs(),
		Entries:    g.prop.entries.Load(),
		Commands:   g.prop.commands.Load(),
		BatchSizes: g.prop.batchSizes.buckets(),
		LogBytes:   g.log.BytesWritten(),
	}
	g.prop.mu.Lock()
	s.Pending = g.prop.queue.commands
	g.prop.mu.Unlock()
	switch at := g.raft.LastContact(); {
	case s.State == "leader":
	case at.IsZero():
		s.LastContact = -1
	default:
		s.LastContact = time.Since(at)
	}
	return s
}

func stateName(s raft.RaftState) string {
	switch s {
	case raft.Leader:
		return "leader"
	case raft.Follower:
		return "follower"
	case raft.Candidate:
		return "candidate"
	}
	return "shutdown"
}

// LastIndex is the index of the newest entry in this node's log.
func (g *Group) LastIndex() uint64 {
	if r := g.opened.Load(); r != nil {
		return r.LastIndex()
	}
	return 0
}

// DiskSlowness returns raftlog.Guard.Slowness of this node's disk.
func (g *Group) DiskSlowness() float64 { return g.guard.Slowness() }
