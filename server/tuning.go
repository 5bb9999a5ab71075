package server

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// adoptTuning copies the values of c.Tuning to the node's own fields. The node then follows them before the cluster has
// them.
func (c *Config) adoptTuning() {
	row := operator.TuningRow(c.Tuning)
	first := wire.TuningSource(func() *wire.Tuning { return row })
	c.TargetVoters = first.TargetVoters(c.TargetVoters)
	c.ReplaceDeadAfter = first.ReplaceDeadAfter(c.ReplaceDeadAfter)
	c.SleepAfter = first.SleepAfter(c.SleepAfter)
	c.HandlerTimeout = first.HandlerTimeout(c.HandlerTimeout)
	c.UserRate = first.UserRate(c.UserRate)
	c.NoSpreading = !first.Spread(!c.NoSpreading)
	c.ConfirmedReads = first.ConfirmedReads(c.ConfirmedReads)
}

// ownTuning returns admin.Limits.OwnTuning for a checked configuration.
func (c *Config) ownTuning() admin.Tuning {
	const off = -1
	return admin.Tuning{
		TargetVoters:       uint32(cmp.Or(c.TargetVoters, max(cluster.VotersMin, c.Expect))),
		ReplaceDeadAfterUS: cmp.Or(c.ReplaceDeadAfter.Microseconds(), off),
		SleepAfterUS:       cmp.Or(c.SleepAfter.Microseconds(), off),
		HandlerTimeoutUS:   cmp.Or(c.HandlerTimeout.Microseconds(), off),
		UserRate:           cmp.Or(c.UserRate, off),
		Spread:             new(!c.NoSpreading),
		ConfirmedReads:     new(c.ConfirmedReads),
	}
}

// tuning returns the source of the cluster's values, which override those of n.cfg.
func (n *Node) tuning() wire.TuningSource { return n.cluster.FSM().Tuning }

// offerTuning proposes the values of Config.Tuning that the cluster lacks. It runs after the node has caught up with
// the log. A failure does not end the start, because the node follows these values anyway.
func (n *Node) offerTuning(ctx context.Context) error {
	offer := operator.TuningRow(n.cfg.Tuning)
	var inForce *wire.Tuning
	n.cluster.FSM().View(func(st *store.Reader) { inForce = st.Cluster().GetTuning() })
	next := offer.With(inForce)
	if !proto.Equal(next, inForce.With(offer)) {
		n.cfg.Log.Warn("a setting of the cluster differs from this node's first value for it, and stays: " +
			"correct this node's configuration, or use `baton settings set`")
	}
	if proto.Equal(next, inForce) {
		return nil
	}
	set := &wire.SetLimits{FirstTuning: offer, By: "start of " + n.cfg.Name}
	cmd := &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: set}}
	var err error
	if n.cells.ID() == wire.FirstCell {
		_, err = n.proposeWithRetry(ctx, cmd)
	} else {
		_, err = n.cells.Propose(ctx, wire.FirstCell, cmd)
	}
	if err != nil {
		n.cfg.Log.Warn("the cluster may lack this node's first values for its settings: see `baton settings`", "err", err)
	}
	return ctx.Err()
}
