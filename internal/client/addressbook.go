package client

import (
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// bookNodesMax bounds the nodes that a client remembers.
	bookNodesMax = 4096
	// listAge is the age at which a client in use refreshes its list of nodes.
	// Nodes come and go while its connections stay open.
	listAge = 30 * time.Second
	// loneListAge is the age at which even an idle client refreshes a list that
	// has only one node, whose loss would leave the client without any.
	loneListAge = 5 * time.Second
)

// addressBook holds the addresses of the cluster's nodes, and chooses among
// them by their health. All sessions of a client share it. It does no IO and
// reads no clock.
type addressBook struct {
	health healthTable

	mu     sync.Mutex
	seeds  []string // as configured; never forgotten
	nodes  []*wire.NodeInfo
	listed time.Duration // when a node last listed the cluster's nodes; 0: none has
	rtt    time.Duration // the latest round trip to any node, 0: not known
	next   int           // where the next lookup starts
	direct bool          // a node has responded at its own address
}

func newAddressBook(seeds []string, start int) *addressBook {
	return &addressBook{seeds: slices.Clone(seeds), next: start}
}

// nodeAddr returns a node's address for clients, or "" if it has none.
func nodeAddr(n *wire.NodeInfo) string {
	if n.GetHost() == "" || n.GetUserPort() == 0 {
		return ""
	}
	return net.JoinHostPort(n.GetHost(), strconv.Itoa(int(n.GetUserPort())))
}

// setNodes replaces the nodes with the list from the node self, which has just
// responded.
func (b *addressBook) setNodes(now, rtt time.Duration, self *wire.NodeInfo, nodes []*wire.NodeInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rtt = rtt
	if len(nodes) > 0 { // a node that has just started knows none
		b.nodes, b.listed = nil, max(now, 1)
	}
	b.learnLocked(nodes...)
	b.learnLocked(self)
	b.health.retain(b.addrs())
}

// learn adds nodes, or updates their addresses.
func (b *addressBook) learn(nodes ...*wire.NodeInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.learnLocked(nodes...)
}

func (b *addressBook) learnLocked(nodes ...*wire.NodeInfo) {
	for _, n := range nodes {
		if nodeAddr(n) == "" {
			continue
		}
		i := slices.IndexFunc(b.nodes, func(o *wire.NodeInfo) bool { return o.GetId() == n.GetId() })
		switch {
		case i >= 0:
			b.nodes[i] = n
		case len(b.nodes) < bookNodesMax:
			b.nodes = append(b.nodes, n)
		}
	}
}

// markReached records that addr has responded.
func (b *addressBook) markReached(addr string) {
	b.health.trust(addr)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.direct = b.direct || slices.ContainsFunc(b.nodes, func(n *wire.NodeInfo) bool { return nodeAddr(n) == addr })
}

// isBehindBalancer reports whether the client seems to reach nothing but a load
// balancer: a configured address is a URL or none is a node's own, no node has
// ever responded at its own address, and one has failed to.
func (b *addressBook) isBehindBalancer(now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isBehindBalancerLocked(now)
}

func (b *addressBook) isBehindBalancerLocked(now time.Duration) bool {
	if b.direct {
		return false
	}
	failed := false
	for _, n := range b.nodes {
		addr := nodeAddr(n)
		if slices.Contains(b.seeds, addr) && !slices.ContainsFunc(b.seeds, rpcnet.IsURL) {
			return false
		}
		failed = failed || b.health.get(addr, now) != healthy
	}
	return failed
}

// find returns the address of a node by its id, name or address, or "".
func (b *addressBook) find(name string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, n := range b.nodes {
		if name != "" && (n.GetId() == name || n.GetName() == name || nodeAddr(n) == name) {
			return nodeAddr(n)
		}
	}
	return ""
}

func (b *addressBook) lastRTT() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rtt
}

// nextHello returns an address to send a background Hello to, or "". That is,
// behind a load balancer, a node that has not been tried; an unresponsive
// address whose retry is due; or picked if the list of nodes is old.
func (b *addressBook) nextHello(now time.Duration, picked string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isBehindBalancerLocked(now) {
		for _, n := range b.nodes {
			if addr := nodeAddr(n); addr != picked && b.health.get(addr, now) == healthy {
				b.health.suspect(addr, now) // unconfirmed, so that it is greeted once
				return addr
			}
		}
	}
	if due := b.health.nextHello(now); due != "" {
		return due
	}
	if b.listed > 0 && now-b.listed >= listAge {
		b.listed = now
		return picked
	}
	return ""
}

// isLone reports whether the present list has only one node.
func (b *addressBook) isLone() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.nodes) <= 1
}

// hasOthers reports whether there are addresses that are not in some. If seeds
// is set, only configured addresses count.
func (b *addressBook) hasOthers(some []string, seeds bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	other := func(addr string) bool { return !slices.Contains(some, addr) }
	return slices.ContainsFunc(b.seeds, other) ||
		!seeds && slices.ContainsFunc(b.nodes, func(n *wire.NodeInfo) bool { return other(nodeAddr(n)) })
}

// pick returns the next address to try, round robin. It prefers a healthy
// node, then a healthy configured address, which may be a load balancer's,
// then an unconfirmed address; fresh is true in these cases.
// Otherwise it returns any address, if possible not from avoid.
//
// turn is the place of one lookup in the round, and is 0 before its first pick. With
// a shared place, sessions that retry in step would each get the same node every time.
func (b *addressBook) pick(turn *int, now time.Duration, avoid ...string) (addr string, fresh bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.addrs()
	first := all
	if b.listed > 0 {
		first = nil
		for _, n := range b.nodes {
			first = append(first, nodeAddr(n))
		}
	}
	return b.pickOf(turn, first, all, now, avoid...)
}

// pickSeed is pick among the configured addresses only.
func (b *addressBook) pickSeed(turn *int, now time.Duration, avoid string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	addr, _ := b.pickOf(turn, b.seeds, b.seeds, now, avoid)
	return addr
}

// others returns the healthy addresses other than addr, in round-robin
// order. If seeds is set, it returns only configured addresses.
func (b *addressBook) others(now time.Duration, addr string, seeds bool) (others []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.addrs()
	if seeds {
		all = b.seeds
	}
	for i := range all {
		if a := all[(b.next+i)%len(all)]; a != addr && b.health.get(a, now) == healthy {
			others = append(others, a)
		}
	}
	return withURLsLast(others)
}

// takeRechecks is healthTable.takeRechecks for the addresses other than addr. If seeds is set, it returns only configured
// addresses.
func (b *addressBook) takeRechecks(now, pause time.Duration, addr string, seeds bool) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.addrs()
	if seeds {
		all = all[:len(b.seeds)]
	}
	return b.health.takeRechecks(slices.DeleteFunc(all, func(a string) bool { return a == addr }), now, pause)
}

// addrs returns all addresses, the configured ones first. b.mu is held.
func (b *addressBook) addrs() []string {
	all := slices.Clone(b.seeds)
	for _, n := range b.nodes {
		if a := nodeAddr(n); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

// pickOf is pick with the given candidates, of which first are preferred. QUIC comes
// before URLs. b.mu is held.
func (b *addressBook) pickOf(turn *int, first, all []string, now time.Duration, avoid ...string) (addr string, fresh bool) {
	if len(all) == 0 {
		return "", false
	}
	b.next++
	if *turn == 0 {
		*turn = b.next
	} else {
		*turn++
	}
	for _, try := range []struct {
		of    []string
		worst health
	}{{withoutURLs(first), healthy}, {withoutURLs(all), healthy}, {all, healthy}, {all, unconfirmed}, {all, suspected}} {
		for i := range try.of {
			a := try.of[(*turn+i)%len(try.of)]
			// A URL may lead to another node next time, and be the only way that works.
			isAvoided := slices.Contains(avoid, a) && (try.worst == healthy || !rpcnet.IsURL(a))
			if b.health.get(a, now) <= try.worst && !isAvoided {
				return a, try.worst != suspected
			}
		}
	}
	return all[*turn%len(all)], false
}
