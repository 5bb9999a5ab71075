package group

import (
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/measure/histogram"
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
	State string `json:"state"` // leader, follower, candidate, shutdown
	Term  uint64 `json:"term"`
	// Applied, Commit and Last are the indexes of the last applied entry, the last committed entry, and the last entry
	// in this node's log.
	Applied uint64 `json:"applied"`
	Commit  uint64 `json:"commit"`
	Last    uint64 `json:"last"`
	// LastContact is the time since the last message from the leader: 0 on the
	// leader, negative if there has been none.
	LastContact time.Duration `json:"last_contact"`
	// FsyncP99 is the 99th percentile of the latency of synced log writes since
	// the start. It is rounded up by at most an eighth.
	FsyncP99 time.Duration `json:"fsync_p99"`
	// WriteTimes are the latencies of synced log writes. CommitTimes are the
	// latencies of this node's proposals, from queueing to result.
	WriteTimes  histogram.Durations `json:"write_times"`
	CommitTimes histogram.Durations `json:"commit_times"`
	// LogWrites is the number of synced log writes.
	LogWrites uint64 `json:"log_writes"`
	// Entries and Commands count the entries and commands that this node has appended as leader. BatchSizes is a
	// histogram of the number of commands per entry.
	Entries    uint64            `json:"entries"`
	Commands   uint64            `json:"commands"`
	BatchSizes histogram.Of[int] `json:"batch_sizes"`
	// LogBytes counts the bytes appended to this node's log since the start.
	LogBytes uint64 `json:"log_bytes"`
	// Pending counts the commands that are queued or in flight.
	Pending int `json:"pending"`
	// TermConflicts counts the terms in which this node has seen two leaders since its start. LastTermConflict describes the last.
	TermConflicts    uint64 `json:"term_conflicts,omitempty"`
	LastTermConflict string `json:"last_term_conflict,omitempty"`

	// The fields below are set only on the leader.

	// FollowerLags maps the id of each other server to the number of entries that its log lacks.
	FollowerLags map[string]uint64 `json:"follower_lags,omitempty"`
	// FormerLeader is the id of the most recent other server that this server has known as leader, or empty.
	// FormerLeaderSilence is the time since this server, as a follower, last heard from a leader.
	FormerLeader        string        `json:"former_leader,omitempty"`
	FormerLeaderSilence time.Duration `json:"former_leader_silence,omitempty"`
}

// Stats returns the current metrics.
func (g *Group) Stats() Stats {
	writes, batches := g.guard.SyncTimes(), g.prop.batchSizes.Load()
	s := Stats{
		State:      strings.ToLower(g.raft.State().String()),
		Term:       g.raft.CurrentTerm(),
		Applied:    g.raft.AppliedIndex(),
		Commit:     g.raft.CommitIndex(),
		Last:       g.raft.LastIndex(),
		FsyncP99:   writes.Quantile(0.99),
		WriteTimes: writes, CommitTimes: g.prop.times.Load(),
		LogWrites:  writes.Count(),
		Entries:    batches.Count(),
		Commands:   uint64(batches.Sum),
		BatchSizes: batches,
		LogBytes:   g.log.BytesWritten(),
	}
	s.TermConflicts, s.LastTermConflict = g.terms.report()
	g.prop.mu.Lock()
	s.Pending = g.prop.queue.commands
	g.prop.mu.Unlock()
	switch at := g.lastContact(); {
	case s.State == "leader":
		s.FollowerLags = g.followerLags()
		if id := g.otherLeader.Load(); id != nil && !at.IsZero() {
			s.FormerLeader, s.FormerLeaderSilence = string(*id), time.Since(at)
		}
	case at.IsZero():
		s.LastContact = -1
	default:
		s.LastContact = time.Since(at)
	}
	return s
}

func (g *Group) followerLags() map[string]uint64 {
	lags, last := map[string]uint64{}, g.raft.LastIndex()
	for _, s := range g.Servers() {
		if s.ID != g.cfg.ID {
			lags[s.ID] = last - min(last, g.trans.FollowerIndex(raft.ServerID(s.ID)))
		}
	}
	return lags
}

// LastIndex is the index of the newest entry in this node's log.
func (g *Group) LastIndex() uint64 {
	if r := g.opened.Load(); r != nil {
		return r.LastIndex()
	}
	return 0
}
