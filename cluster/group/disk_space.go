package group

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// DiskSpace reports how much free space a server's disk has. A server whose disk is full appends no entries, neither as a
// follower nor as the leader. It keeps its log and its vote, and when space is free again it catches up like a server
// that was down.
type DiskSpace interface {
	transport.DiskSpace
	State() wire.DiskState
}

type ampleSpace struct{}

func (ampleSpace) FitsEntries(uint64) bool { return true }
func (ampleSpace) FitsCatchUp(uint64) bool { return true }
func (ampleSpace) State() wire.DiskState   { return wire.DiskOK }

// DiskState reports whether the free space on this server's disk is sufficient, low or used up.
func (g *Group) DiskState() wire.DiskState { return g.cfg.DiskSpace.State() }

// CannotAppend reports whether this server is unable to store log entries at present: its disk is full, or a write to
// its disk has been hanging for Timings.IsolateAfter.
func (g *Group) CannotAppend() bool {
	return g.DiskState() == wire.DiskFull || g.guard.OldestPendingWriteAge() >= g.cfg.Timings.IsolateAfter
}

// HasFullFollower reports whether this server leads and some follower's disk is full. On the leader it sends a status
// request to each follower, and waits for the responses.
func (g *Group) HasFullFollower(ctx context.Context) bool {
	return g.IsLeader() && slices.ContainsFunc(g.requestStatuses(ctx), func(s statusResponse) bool { return s.disk == wire.DiskFull })
}

// transferLeadershipIfDiskLow transfers leadership if this server's disk is low on free space or full, and another
// voter's disk is in a better state. The group could not commit anything under a leader whose disk is full.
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
