package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/node/links"
	"github.com/baton-cluster/baton/internal/operator"
)

// keepLinks begins to keep this node connected to the other nodes of its cell.
func (n *Node) keepLinks(context.Context) error {
	n.spawn(func() { n.links.Run(n.ctx) })
	return nil
}

func (n *Node) newLinkKeeper() *links.Keeper {
	return links.NewKeeper(
		links.Config{Self: n.id, Servers: n.cluster.Servers, Connect: n.peers.Connect, Clock: n.cfg.Clock, Log: n.cfg.Log},
	)
}

// localLinks describes this node's links to operators.
func (n *Node) localLinks() operator.LocalLinks {
	l := operator.LocalLinks{NoManagementPort: n.links.Broken(), Heard: n.cluster.HeardServers(), Slow: n.cluster.Contact().Slow}
	if n.serves.Load() {
		l.NoUserPort = n.server.BlockedNodes()
	}
	return l
}
