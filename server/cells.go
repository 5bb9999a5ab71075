package server

import (
	"context"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// openCellClient connects the node to the other cells of its cluster, if there are any.
func (n *Node) openCellClient(context.Context) error {
	n.cells = cells.NewClient(cells.Config{
		Self:       n.id,
		Log:        n.cluster,
		View:       n.cluster.FSM().View,
		Peers:      n.peers,
		Services:   n.services,
		Join:       n.cfg.Join,
		Clock:      n.cfg.Clock,
		Logger:     n.cfg.Log,
		SpareBytes: n.cluster.SpareBytes,
		CheckReady: n.checkReady,
		Serves:     func() bool { return n.worker.Router().CheckServing() == nil }, // no ping arrives before the worker exists
	})
	n.onClose.add(n.cells.Close)
	return nil
}

var callRunningTasks = peer.Method[struct{}, int]{Name: "node.tasks", ServedBy: peer.AnyNode}

// tasksOfCell lets the leader of this node's cell count the attempts that run in the cell.
func (n *Node) tasksOfCell() cells.Tasks {
	callRunningTasks.Register(n.services, func(context.Context, struct{}) (int, error) { return n.tasks.Stats().Running, nil })
	return cells.Tasks{Grace: n.cfg.TaskGrace, Running: func(ctx context.Context) int {
		counts, unreachable := roster.CallWorkers(ctx, n.roster, n.roster.UnfencedWorkers(), callRunningTasks, struct{}{})
		sum := len(unreachable)
		for _, count := range counts {
			sum += count
		}
		return sum
	}}
}
