package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// Addresses belong to ids. Raft's configuration has an address for each server, and only a
// leader can change it. When all servers come back at new addresses, as containers do,
// there is no leader: so each node also learns addresses from the calls that servers make
// when they look for their cluster, and from gossip. Raft dials ids, and its
// transport tries all addresses of an id at once.

// addressBook has the address that each server stated last.
type addressBook struct {
	mu     sync.Mutex
	stated map[string]string // by id
}

// learn notes where a server says that it is. Other nodes are of no interest.
func (c *Cluster) learn(id, addr string) {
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

// heardAt returns the addresses at which a server may be besides the configured one.
func (c *Cluster) heardAt(id string) (addrs []string) {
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
	addrs := c.heardAt(s.ID)
	if !slices.Contains(addrs, s.Addr) {
		addrs = append(addrs, s.Addr)
	}
	return addrs
}

// ServerAddr implements raft.ServerAddressProvider.
func (c *Cluster) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == c.cfg.ID {
		return raft.ServerAddress(c.cfg.Advertise), nil // the address that this node states
	}
	return transport.Address(id), nil
}

// relocate notes the new address of a server. Raft refuses two servers at one address, so
// another server that is on record there loses its address. It has moved, too, and gets a
// new one when it joins.
func (c *Cluster) relocate(ctx context.Context, id, addr string) error {
	for _, s := range c.Servers() {
		if s.ID != id && s.Addr == addr {
			if err := c.setAddr(ctx, s.ID, nowhere+s.ID); err != nil {
				return err
			}
		}
	}
	return c.setAddr(ctx, id, addr)
}

// nowhere marks the address of a server that has none. It cannot be dialled.
const nowhere = "moved/"

// setAddr changes a server's address. A voter keeps its vote.
func (c *Cluster) setAddr(ctx context.Context, id, addr string) error {
	return c.change(ctx, func() raft.Future {
		return c.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, c.cfg.Timings.Call)
	})
}

// movedFrom reports whether a server that is on record at addr is alive at another address.
func (c *Cluster) movedFrom(s Server, addr string) bool {
	return c.alive(s.ID) && slices.ContainsFunc(c.heardAt(s.ID), func(a string) bool { return a != addr })
}

// present checks that a node that joins answers where it says that it is: a voter that
// cannot be reached could cost the cluster its majority.
func (c *Cluster) present(ctx context.Context, req *wire.JoinReq) error {
	there, err := c.find(ctx, req.GetAddr())
	if err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "node %s cannot be reached at %s: %v", req.GetName(), req.GetAddr(), err)
	}
	if there.GetNode() != req.GetNode() {
		return wire.Errorf(wire.Code_BAD_REQUEST, "node %s answers at %s, where %s claims to be", there.GetNode(), req.GetAddr(), req.GetNode())
	}
	return nil
}
