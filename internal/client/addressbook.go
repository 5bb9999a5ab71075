package client

import (
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// bookNodesMax bounds the nodes that a client remembers.
const bookNodesMax = 4096

const (
	// listAge is the age at which a client in use refreshes its list of nodes.
	// Nodes come and go while its connections stay open.
	listAge = 30 * time.Second
	// helloRetryMin and helloRetryMax bound the wait between two Hellos to an unresponsive
	// address.
	helloRetryMin = 2 * time.Second
	helloRetryMax = 30 * time.Second
)

// addressBook is a client's address book: the addresses of the cluster's nodes, and
// which of them did not respond. All sessions of a client share it. It does no
// IO and reads no clock.
type addressBook struct {
	mu     sync.Mutex
	seeds  []string // as configured; never forgotten
	nodes  []*wire.NodeInfo
	listed time.Duration          // when a node last listed the cluster's nodes; 0: none has
	silent map[string]*silentNode // by address
	rtt    time.Duration          // the latest round trip to any node, 0: not known
	next   int                    // where the next pick starts
}

// silentNode records an address that did not respond. It lasts until the
// address responds, so that no session waits for a dead node that another
// session has already tried.
type silentNode struct {
	until  time.Duration // before that the address is the last choice
	greet  time.Duration // when to send it the next Hello
	greets int           // Hellos so far
}

func newAddressBook(seeds []string, start int) *addressBook {
	return &addressBook{seeds: slices.Clone(seeds), silent: map[string]*silentNode{}, next: start}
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
	known := b.addrs()
	for addr := range b.silent {
		if !slices.Contains(known, addr) {
			delete(b.silent, addr)
		}
	}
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

// find returns the address of a node by its id or name, or "".
func (b *addressBook) find(name string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, n := range b.nodes {
		if name != "" && (n.GetId() == name || n.GetName() == name) {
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

// suspect makes addr the last choice before until. Afterwards it still ranks
// below other addresses until it responds.
func (b *addressBook) suspect(addr string, until time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.silent[addr]
	if d == nil {
		d = &silentNode{greet: until + helloRetryMin}
		b.silent[addr] = d
	}
	d.until = max(d.until, until)
}

// trust ends the suspicion: the node answered.
func (b *addressBook) trust(addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.silent, addr)
}

func (b *addressBook) suspected(addr string, now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.silent[addr]
	return d != nil && d.until > now
}

// isSilent reports whether addr failed to respond the last time.
func (b *addressBook) isSilent(addr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.silent[addr] != nil
}

// nextHello returns an address to send a background Hello to, or "". That is
// an unresponsive address whose retry is due, or picked if the list of nodes is
// old.
func (b *addressBook) nextHello(now time.Duration, picked string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	due := ""
	for addr, d := range b.silent {
		if d.greet <= now && (due == "" || addr < due) {
			due = addr
		}
	}
	if d := b.silent[due]; d != nil {
		d.greet = now + min(helloRetryMax, helloRetryMin<<min(d.greets, 8))
		d.greets++
		return due
	}
	if b.listed > 0 && now-b.listed >= listAge {
		b.listed = now
		return picked
	}
	return ""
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

// pick returns the next address to try, round robin. It prefers a responsive
// node, then a responsive configured address, which may be a load balancer's,
// then an address that is no longer suspected; fresh is true in these cases.
// Otherwise it returns any address, if possible not from avoid.
func (b *addressBook) pick(now time.Duration, avoid ...string) (addr string, fresh bool) {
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
	return b.pickOf(first, all, now, avoid...)
}

// pickSeed is pick among the configured addresses only.
func (b *addressBook) pickSeed(now time.Duration, avoid string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	addr, _ := b.pickOf(b.seeds, b.seeds, now, avoid)
	return addr
}

// others returns the responsive addresses other than addr, in round-robin
// order. If seeds is set, it returns only configured addresses.
func (b *addressBook) others(addr string, seeds bool) (others []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.addrs()
	if seeds {
		all = b.seeds
	}
	for i := range all {
		if a := all[(b.next+i)%len(all)]; a != addr && b.silent[a] == nil {
			others = append(others, a)
		}
	}
	return others
}

// addrs returns all addresses, the configured ones first. It needs b.mu.
func (b *addressBook) addrs() []string {
	all := slices.Clone(b.seeds)
	for _, n := range b.nodes {
		if a := nodeAddr(n); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

// pickOf is pick with the given candidates, of which first are preferred. b.mu
// is held.
func (b *addressBook) pickOf(first, all []string, now time.Duration, avoid ...string) (addr string, fresh bool) {
	if len(all) == 0 {
		return "", false
	}
	b.next++
	well := func(a string) bool { return b.silent[a] == nil }
	for _, try := range []struct {
		of    []string
		fresh bool
		ok    func(string) bool
	}{
		{first, true, well},
		{all, true, well},
		{all, true, func(a string) bool { return well(a) || b.silent[a].until <= now }},
		{all, false, func(string) bool { return true }},
	} {
		for i := range try.of {
			if a := try.of[(b.next+i)%len(try.of)]; try.ok(a) && !slices.Contains(avoid, a) {
				return a, try.fresh
			}
		}
	}
	return all[b.next%len(all)], false
}
