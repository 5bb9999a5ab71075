package server

import (
	"context"
	"net"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// hostLookupTimeout bounds DNS lookups at the start.
	hostLookupTimeout = 2 * time.Second
	// ownNameTimeout is how long a starting node waits for its own name to
	// resolve. DNS servers cache a negative answer for half a minute.
	ownNameTimeout = time.Minute
	ownNamePoll    = 500 * time.Millisecond
)

// awaitOwnName blocks until this node's advertised host name resolves. After a
// minute it returns nil anyway, and gossip reports the problem.
func (n *Node) awaitOwnName(ctx context.Context) error {
	host, _, _ := net.SplitHostPort(n.mgmtAddr)
	resolver, ok := n.cfg.Network.(env.Resolver)
	if !ok || net.ParseIP(host) != nil {
		return nil
	}
	start, warned := n.cfg.Clock.Now(), false
	for n.cfg.Clock.Now()-start < ownNameTimeout {
		look, cancel := context.WithTimeout(ctx, hostLookupTimeout)
		_, err := resolver.LookupHost(look, host)
		cancel()
		if err == nil {
			return nil
		}
		if !warned {
			n.cfg.Log.Warn("waiting until this node's own host name can be looked up: others reach it by that", "host", host, "err", err)
			warned = true
		}
		if env.Sleep(ctx, n.cfg.Clock, ownNamePoll) != nil {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the host %q, by which others reach this node, cannot be found (%w)", host, err)
		}
	}
	return nil
}
