package group

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/internal/raft/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// Room tells a server how much its disk can still take. A server without room appends nothing, as a follower or as the
// leader. It keeps its log and its vote, and catches up like any server that was away.
type Room interface {
	transport.Room
	State() wire.DiskState
}

type ampleRoom struct{}

func (ampleRoom) FitsEntries(uint64) bool { return true }
func (ampleRoom) FitsCatchUp(uint64) bool { return true }
func (ampleRoom) State() wire.DiskState   { return wire.DiskOK }

// DiskState returns the state of this server's disk.
func (g *Group) DiskState() wire.DiskState { return g.cfg.Room.State() }

// CannotAppend reports whether this server takes no part in the log at present: its disk is full, or it has cut its
// connections because a write to its disk hangs.
func (g *Group) CannotAppend() bool {
	return g.DiskState() == wire.DiskFull || g.guard.OldestPendingWriteAge() >= g.cfg.Timings.IsolateAfter
}

// HasFullFollower reports whether this server leads, and the disk of another is full.
func (g *Group) HasFullFollower(ctx context.Context) bool {
	return g.IsLeader() && slices.ContainsFunc(g.requestStatuses(ctx), func(s statusResponse) bool { return s.disk == wire.DiskFull })
}

// transferLeadershipIfDiskLow transfers leadership if another voter's disk has more room than this server's low disk.
// The group could not commit anything under a leader whose disk is full.
func (g *Group) transferLeadershipIfDiskLow(ctx context.Context) {
	own := g.DiskState()
	if own == wire.DiskOK {
		return
	}
	err := g.transferIf(ctx, func(s serverStatus) error {
		if s.disk >= own {
			return errors.New("its disk is low, too")
		}
		return nil
	})
	if err != nil && (ctx.Err() == nil || g.ctx.Err() != nil) { // ignore an error that the loss of leadership caused
		g.cfg.Log.Debug("this node's disk is low, and it still leads", "why", err)
		return
	}
	g.cfg.Log.Warn("this node's disk is low: another server leads now")
}
