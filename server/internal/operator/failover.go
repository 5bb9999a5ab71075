package operator

import (
	"github.com/baton-cluster/baton/admin"
)

// Failovers returns the latest failovers that this node has handled as the leader.
func (o *Operator) Failovers() []admin.Failover {
	out := []admin.Failover{}
	for _, f := range o.cfg.Director.Failovers() {
		out = append(out, admin.Failover{
			Node: o.cfg.Roster.WorkerName(
				f.Worker,
			),
			Incarnation:   f.Incarnation,
			Why:           f.Why,
			LostAt:        f.Lost,
			ElectionUS:    f.Election.Microseconds(),
			SuspectedAt:   f.Suspected,
			PromisesOutAt: f.PromisesOut,
			FencedAt:      f.Fenced,
			AssignedAt:    f.Assigned,
			Sessions:      f.Sessions,
			OtherSessions: f.Others,
		})
	}
	return out
}
