package server

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/director"
)

// openSpreader constructs the spreader. It runs while this node leads.
func (n *Node) openSpreader(context.Context) error {
	placement, _ := director.ParsePolicy(n.cfg.Placement) // Config.check has validated it
	n.spreader = director.NewSpreader(director.SpreaderConfig{
		Off: n.cfg.NoSpreading, Tuning: n.tuning(),
		View: n.cluster.FSM().View, Propose: n.cluster.ProposeWait, Alive: n.liveness.alive,
		Survey:    func(ctx context.Context) ([]string, error) { return excludedFromSpreading(n.operator.Status(ctx)) },
		Placement: placement, Clock: n.cfg.Clock, Rand: rand.Reader, Log: n.cfg.Log,
	})
	n.cluster.WhileLeader(n.spreader.Run)
	return nil
}

// excludedFromSpreading returns the ids of the nodes that lack an app: they cannot take their share of its sessions. It
// returns an error if the cluster has any other fault.
func excludedFromSpreading(st admin.Status) (ids []string, err error) {
	if !st.NodesHealthy {
		return nil, errors.New("the cluster is not healthy")
	}
	for _, n := range st.Nodes {
		if slices.ContainsFunc(n.Faults, func(f admin.Fault) bool { return f.Code == admin.FaultNoApp }) {
			ids = append(ids, n.ID)
		}
	}
	return ids, nil
}
