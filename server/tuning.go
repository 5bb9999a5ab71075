package server

import (
	"cmp"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/wire"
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
