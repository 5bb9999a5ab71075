package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// Servers are identified by id, and their addresses may change. Raft's
// configuration has an address for each server, but only a leader can change
// it. When all servers restart at new addresses, as containers do, there is no
// leader. So each node also learns addresses from other servers' discovery
// requests, and from gossip. Raft dials ids, and its transport tries all
// addresses of an id at once.

// addressBook holds the address that each server last reported.
type addressBook struct {
	mu     sync.Mutex
	stated map[string]string // by id
}

// recordAddress remembers the address that the server with the given id has reported for itself during discovery. It
// ignores nodes that are not in the Raft configuration.
func (c *Cluster) recordAddress(id, addr string) {
	if addr == "" || !slices.ContainsFunc(c.Servers(), func(s Server) bool { return s.ID == id }) {
		return
	}
	c.book.mu.Lock()
	defer c.book.mu.Unlock()
	if c.book.stated == nil {
		c.book.stated = map[string]string{}
	}
	c.book.stated[id] = addr
}

// knownAddresses returns the addresses that discovery and gossip have reported for a server. They differ from its
// address in the Raft configuration if the server has restarted elsewhere.
func (c *Cluster) knownAddresses(id string) (addrs []string) {
	c.book.mu.Lock()
	if a := c.book.stated[id]; a != "" {
		addrs = append(addrs, a)
	}
	c.book.mu.Unlock()
	if c.cfg.Where != nil {
		if a := c.cfg.Where(id); a != "" && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// addressesOf returns all addresses at which a server may be.
func (c *Cluster) addressesOf(s Server) []string {
	addrs := c.knownAddresses(s.ID)
	if !slices.Contains(addrs, s.Addr) {
		addrs = append(addrs, s.Addr)
	}
	return addrs
}

// isAliveElsewhere reports whether the server s seems alive, and discovery or gossip has reported another address for
// it than addr. The server has then moved, and is not gone, even if another node now responds at addr.
func (c *Cluster) isAliveElsewhere(s Server, addr string) bool {
	return c.group.SeemsAlive(s.ID) && slices.ContainsFunc(c.knownAddresses(s.ID), func(a string) bool { return a != addr })
}

// checkReachable checks that a joining node responds at the address that it reported: an
// unreachable voter could cost the cluster its majority.
func (c *Cluster) checkReachable(ctx context.Context, req *wire.JoinReq) error {
	there, err := c.queryPeer(ctx, req.GetAddr())
	if err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "node %s cannot be reached at %s: %v", req.GetName(), req.GetAddr(), err)
	}
	if there.GetNode() != req.GetNode() {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"node %s answers at %s, where %s claims to be",
			there.GetNode(),
			req.GetAddr(),
			req.GetNode(),
		)
	}
	return nil
}

// checkOriginalIsGone refuses, with PREDECESSOR_ALIVE, a new address for a server that still responds at its former one. The
// joining node runs on a clone of that server's disk, and would cut the server off.
func (c *Cluster) checkOriginalIsGone(ctx context.Context, req *wire.JoinReq) error {
	s, err := c.group.Server(req.GetNode())
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Heartbeat)
	defer cancel()
	there, err := c.queryPeer(ctx, s.Addr)
	if err != nil || there.GetNode() != req.GetNode() || there.GetAddr() == req.GetAddr() { // both addresses may lead to the joiner
		return nil
	}
	return wire.Errorf(
		wire.Code_PREDECESSOR_ALIVE,
		"node %s runs at %s already, so this data directory is a copy: start a copy only where it cannot reach its original's cluster",
		req.GetName(),
		s.Addr,
	)
}
