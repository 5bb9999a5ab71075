package cluster

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// This build opens data directories below wire.OldestPeerLevel, but offers no way back to their release. So their cluster needs
// no operator's decision to leave its level.

// The pauses between a leader's attempts to raise the level. The nodes of a cluster usually start within seconds of each other,
// and what needs the higher level fails until it has risen.
const (
	risePauseMin = 50 * time.Millisecond
	risePauseMax = time.Second
)

// closeToOlderBuilds makes builds below wire.OldestPeerLevel refuse a member's data directory. It must run before the log is
// opened, because this build writes fields that they cannot read.
//
// It fails instead, and leaves the way back open, while another server runs such a build: that server would stop as soon as this
// node leads. A silent server counts as stopped.
func (l *Levels) closeToOlderBuilds(ctx context.Context) error {
	if level := l.record.Level(); level == 0 || level >= wire.OldestPeerLevel {
		return nil
	}
	calls, cancel := context.WithTimeout(ctx, levelTimeout)
	defer cancel()
	var servers errgroup.Group
	for _, addr := range l.record.Peers() {
		servers.Go(func() error {
			resp, _ := methodLevel.Call(calls, l.cfg.Peers, addr, &wire.LevelReq{})
			return wire.CheckPeerLevel(resp.GetLevel())
		})
	}
	if err := cmp.Or(servers.Wait(), ctx.Err()); err != nil {
		return err
	}
	return l.record.RaiseLevel(wire.OldestPeerLevel)
}

// riseToPeerLevel runs on the leader. It raises a cell below wire.OldestPeerLevel to that level, once each of its servers has
// shown that its build supports it.
func (l *Levels) riseToPeerLevel(ctx context.Context) {
	pause := env.Backoff{Min: risePauseMin, Max: risePauseMax}
	var reported string
	for l.applied.Load() < wire.OldestPeerLevel {
		if err := l.tryToRise(ctx); err != nil && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			l.cfg.Log.Warn("the feature level cannot rise yet", "feature_level", l.applied.Load(), "why", err)
		}
		if env.Sleep(ctx, l.cfg.Clock, pause.Next()) != nil {
			return
		}
	}
}

// tryToRise needs no lock on the set of servers: once this node's data directory has the level, no older build can join.
func (l *Levels) tryToRise(ctx context.Context) error {
	if l.applied.Load() == 0 { // the first entry sets the level
		return nil
	}
	for _, prepare := range []uint32{0, wire.OldestPeerLevel} { // an older build answers only the first round
		servers := l.callServers(ctx, &wire.LevelReq{Prepare: prepare})
		if silent := servers.findSilent(); silent != nil {
			return silent
		}
		for _, s := range servers {
			if err := checkBuild("node "+s.name, s.resp.GetLevel(), wire.OldestPeerLevel); err != nil {
				return err
			}
		}
	}
	raise := &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.OldestPeerLevel}}}
	if _, err := l.group.ProposeWait(ctx, raise); err != nil {
		return err
	}
	l.cfg.Log.Info("the feature level has risen", "feature_level", wire.OldestPeerLevel)
	return nil
}
