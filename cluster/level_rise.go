package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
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
func closeToOlderBuilds(record *datadir.Record) error {
	if record.Level() == 0 {
		return nil
	}
	return record.RaiseLevel(wire.OldestPeerLevel)
}

// riseToPeerLevel raises a cell below wire.OldestPeerLevel to that level, once each of its servers has shown that its build
// supports it. It returns when the cell has the level, or when ctx ends.
func (c *Cluster) riseToPeerLevel(ctx context.Context) {
	pause := env.Backoff{Min: risePauseMin, Max: risePauseMax}
	var reported string
	for {
		var level uint32
		c.fsm.View(func(st *state.Reader) { level = st.FeatureLevel() })
		if level >= wire.OldestPeerLevel {
			return
		}
		if level != 0 {
			err := c.tryToRise(ctx)
			if err == nil {
				c.cfg.Log.Info("the feature level has risen", "from", level, "feature_level", wire.OldestPeerLevel)
				return
			}
			if ctx.Err() == nil && err.Error() != reported {
				reported = err.Error()
				c.cfg.Log.Warn("the feature level cannot rise yet", "feature_level", level, "err", err)
			}
		}
		if env.Sleep(ctx, c.cfg.Clock, pause.Next()) != nil {
			return
		}
	}
}

// tryToRise needs no lock on the set of servers: this node's data directory has the level, so no older build can join.
func (c *Cluster) tryToRise(ctx context.Context) error {
	servers := c.group.Servers()
	if len(servers) == 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers are not known at the moment")
	}
	if err := closeToOlderBuilds(c.record); err != nil {
		return err
	}
	for _, s := range servers {
		if s.ID == c.cfg.ID {
			continue
		}
		if err := c.prepareToRise(ctx, s.ID, s.Addr); err != nil {
			return err
		}
	}
	_, err := c.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.OldestPeerLevel}}})
	return err
}

// prepareToRise makes a server record wire.OldestPeerLevel in its data directory. An older build refuses that.
func (c *Cluster) prepareToRise(ctx context.Context, id, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	resp, err := methodLevel.Call(ctx, c.cfg.Peers, addr, &wire.LevelReq{Prepare: wire.OldestPeerLevel})
	if err == nil && resp.GetNode() == id {
		return nil
	}
	name := id
	c.fsm.View(func(st *state.Reader) { name = cmp.Or(st.Worker(id).GetName(), id) })
	return wire.Errorf(
		wire.Code_UNAVAILABLE,
		"node %s is down or runs an older build: start it with this build, or take it out with `baton leave --dead %[1]s`",
		name,
	)
}
