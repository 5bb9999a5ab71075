package group

import (
	"context"
	"errors"
	"slices"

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
	for env.Sleep(ctx, g.cfg.Clock, wait) == nil {
		wait = g.cfg.Timings.Compact
		if b := g.fsm.Backlog(); !g.cfg.LogLimits.snapshotDue(b, turn) || !g.cfg.LogLimits.snapshotDue(b.dividedBy(snapshotPatience), turn) && g.followerNeedsLog(ctx, b) {
			continue
		}
		if err := g.TakeSnapshot(); err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("no snapshot could be taken; the log grows on", "err", err, "again_after", snapshotRetry)
			wait = snapshotRetry
		}
	}
}

// followerNeedsLog reports whether this node leads and another server lacks entries that the next
// snapshot would trim, or the entry before them. A server that installs a large snapshot is
// behind by the entries written meanwhile. Without them it would need the next snapshot too,
// and in a busy cluster would never catch up.
func (g *Group) followerNeedsLog(ctx context.Context, b Backlog) bool {
	return g.LeaderTerm() != nil && slices.ContainsFunc(g.requestStatuses(ctx), func(a statusResponse) bool {
		return a.behind >= g.cfg.LogLimits.entriesKept(b) || a.err != nil && !errors.Is(a.err, transport.ErrAway) // a server that timed out is slow, not gone
	})
}

// snapshotDue reports whether the log has grown enough for a snapshot. A snapshot
// writes the whole state, so it is due only when the log is half as large as
// the last snapshot. Its cost is then proportional to the writes, and a restart
// spends about as long on the log as on the snapshot. So that the nodes do not
// all snapshot at once, each waits up to a quarter longer, depending on turn
// (less than snapshotTurns). Raft's own rule counts entries; with a million
// sessions, snapshots were a third of a node's work.
func (l LogLimits) snapshotDue(b Backlog, turn uint64) bool {
	half := b.Snapshot / 2
	return (b.Entries >= l.Entries || b.Bytes >= l.Bytes) && b.Bytes >= half+half*turn/(4*snapshotTurns)
}

// entriesKept returns how many entries stay in the log after a snapshot. It keeps
// fewer if entries are large, but at least as many as a follower can fetch
// faster than a snapshot.
func (l LogLimits) entriesKept(b Backlog) uint64 {
	if b.Entries == 0 {
		return l.Trailing
	}
	return min(l.Trailing, max(l.TrailingBytes, b.Snapshot/2)/(b.Bytes/b.Entries))
}

// TakeSnapshot takes a snapshot now, and waits for it. It is not an error if
// nothing has changed since the last snapshot.
func (g *Group) TakeSnapshot() error {
	conf := g.raft.ReloadableConfig()
	conf.TrailingLogs = g.cfg.LogLimits.entriesKept(g.fsm.Backlog())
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
