package group

import (
	"context"
	"errors"
	"math"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/raft/transport"
)

// compactLoop takes snapshots, which allow the log to be truncated, until ctx ends.
func (g *Group) compactLoop(ctx context.Context) {
	turn := xxhash.Sum64String(g.cfg.ID) % snapshotTurns
	wait := g.cfg.Timings.Compact
	var before Backlog
	for env.Sleep(ctx, g.cfg.Clock, wait) == nil {
		wait = g.cfg.Timings.Compact
		b := g.fsm.Backlog()
		due := g.cfg.LogLimits.snapshotDue(b, b.Entries-before.Entries <= 1, turn)
		if before = b; !due {
			continue
		}
		if err := g.TakeSnapshot(); err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("no snapshot could be taken; the log grows on", "err", err, "again_after", snapshotRetry)
			wait = snapshotRetry
		}
	}
}

// oldestNeeded returns the oldest entry that a repair needs or, if this node leads, another server. A server that installs a
// large snapshot is behind by the entries written meanwhile. Without them it would need the next snapshot too, and in a
// busy cluster would never catch up.
func (g *Group) oldestNeeded(b Backlog) uint64 {
	if g.logKeepers.Load() > 0 {
		return 0
	}
	oldest := uint64(math.MaxUint64)
	if g.LeaderTerm() == nil {
		return oldest
	}
	for _, a := range g.requestStatuses(g.ctx) {
		if a.ID != g.cfg.ID && !errors.Is(a.err, transport.ErrAway) { // a server that timed out is slow, not gone
			oldest = min(oldest, a.last)
		}
	}
	last := g.raft.LastIndex()
	return max(oldest, last-min(last, g.cfg.LogLimits.entriesKept(b, true)))
}

// snapshotDue reports whether the log has grown enough for a snapshot. A snapshot writes only what has changed, so the
// limits bound what a restart must apply. A quiet log needs less, because the node then has the time. So that the nodes do
// not all write at once, each waits up to a quarter longer, depending on turn (less than snapshotTurns).
func (l LogLimits) snapshotDue(b Backlog, quiet bool, turn uint64) bool {
	reaches := func(n, limit uint64) bool { return n >= limit+limit*turn/(4*snapshotTurns) }
	return reaches(b.Entries, l.Entries) || reaches(b.Bytes, l.Bytes) || quiet && b.Bytes >= l.Bytes/quietDivisor
}

// entriesKept returns how many entries stay in the log after a snapshot: fewer if entries are large, and more if the
// snapshot is, so that a follower that was briefly away need not fetch it. While a follower is known to need the log, it
// may grow as large as the snapshot.
func (l LogLimits) entriesKept(b Backlog, needed bool) uint64 {
	if b.Entries == 0 {
		return l.Trailing
	}
	entryBytes := b.Bytes / b.Entries
	if needed {
		return max(neededFactor*max(l.Bytes, l.TrailingBytes), b.Snapshot) / entryBytes
	}
	return max(min(l.Trailing, l.TrailingBytes/entryBytes), b.Snapshot/10/entryBytes)
}

// KeepLog keeps all entries in the log until release is called.
func (g *Group) KeepLog() (release func()) {
	g.logKeepers.Add(1)
	return func() { g.logKeepers.Add(-1) }
}

// TakeSnapshot takes a snapshot now, and waits for it. It is not an error if
// nothing has been applied since the start.
func (g *Group) TakeSnapshot() error {
	conf, b := g.raft.ReloadableConfig(), g.fsm.Backlog()
	conf.TrailingLogs = g.cfg.LogLimits.entriesKept(b, false)
	g.log.KeepFrom(g.oldestNeeded(b))
	if err := g.raft.ReloadConfig(conf); err != nil {
		return err
	}
	err := g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	if errors.Is(err, raft.ErrRaftShutdown) {
		return ErrClosing()
	}
	return err
}

// SnapshotEnd returns the position of the last entry that the newest snapshot covers.
func (g *Group) SnapshotEnd() raftlog.Position { return g.boundary.Position() }
