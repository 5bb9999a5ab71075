package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/leader/cells"
)

// openCellClient connects the node to the other cells of its cluster, if there are any.
func (n *Node) openCellClient(context.Context) error {
	n.cells = cells.NewClient(cells.Config{
		Self: n.id, Log: n.cluster, View: n.cluster.FSM().View, Peers: n.peers, Services: n.services, Join: n.cfg.Join, Clock: n.cfg.Clock, Logger: n.cfg.Log,
		CheckReady: n.checkReady, Serves: func() bool { return n.worker.Router().CheckServing() == nil }, // no ping arrives before the worker exists
	})
	n.onClose.add(n.cells.Close)
	return nil
}
