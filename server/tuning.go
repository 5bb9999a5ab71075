package server

import (
	"cmp"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
)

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
