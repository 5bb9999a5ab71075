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

// detectOwnHost returns the local address from which this machine reaches the
// nodes in join. They can reach it at the same address, unless there is a
// forwarder in between. If there is no route to them, it returns the source
// address of the default route, or else the address of any interface. It
// returns a loopback address as a last resort, or if the nodes in join have
// loopback addresses too.
func detectOwnHost(join []string) string {
	ctx, cancel := context.WithTimeout(context.Background(), hostLookupTimeout)
	defer cancel()
	loopback := ""
	for _, addr := range join {
		switch ip := sourceAddress(ctx, addr); {
		case ip == nil: // the name does not resolve yet, or there is no route
		case !ip.IsLoopback():
			return ip.String()
		default:
			loopback = ip.String()
		}
	}
	if loopback != "" {
		return loopback
	}
	// This address is reserved for documentation, so only the default route
	// matches it.
	if ip := sourceAddress(context.Background(), "192.0.2.1:9"); ip != nil {
		return ip.String()
	}
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return "127.0.0.1"
}

// sourceAddress returns the address from which this machine sends to addr, or
// nil if there is no route. It sends nothing.
func sourceAddress(ctx context.Context, addr string) net.IP {
	c, err := new(net.Dialer).DialContext(ctx, "udp", addr)
	if err != nil {
		return nil
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).IP
}
