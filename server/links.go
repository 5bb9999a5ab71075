package server

import (
	"context"

	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/server/internal/reachability"
)

// keepLinks begins to keep this node connected to the other nodes of its cell.
func (n *Node) keepLinks(context.Context) error {
	n.spawn(func() { n.links.Run(n.ctx) })
	return nil
}

func (n *Node) newLinkKeeper() *reachability.Keeper {
	return reachability.NewKeeper(
		reachability.Config{Self: n.id, Servers: n.cluster.Servers, Connect: n.connectTo, Clock: n.cfg.Clock, Log: n.cfg.Log},
	)
}

// connectTo opens the missing connections to the management port at addr.
func (n *Node) connectTo(ctx context.Context, addr string) error {
	if err := n.peers.Connect(ctx, addr); err != nil {
		return err
	}
	return n.tunnels.Connect(ctx, addr)
}

// localLinks describes this node's links to operators.
func (n *Node) localLinks() operator.LocalLinks {
	l := operator.LocalLinks{NoManagementPort: n.links.Broken(), Heard: n.cluster.HeardServers(), Slow: n.cluster.Contact().Slow}
	if n.serves.Load() {
		l.NoUserPort = n.server.BlockedNodes()
	}
	return l
}
