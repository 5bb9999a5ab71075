package sim

import (
	"fmt"
	"slices"
)

// dial names the connections that the host from makes to the host:port addr.
type dial struct{ from, addr string }

// firewall drops packets by who dials which port. Unlike the cut of a link, a rule leaves alone the connections in the
// opposite direction. network.mu guards it.
type firewall struct {
	// rules has the blocked dials. The value is true if the connections that are open stop too.
	rules map[dial]bool
	// flows has the pairs of UDP sockets that have exchanged packets, in both orders. They count as connections.
	flows map[[2]string]bool
}

// setRules replaces the firewall's rules.
func (n *network) setRules(rules map[dial]bool) {
	n.mu.Lock()
	n.wall.rules = rules
	n.mu.Unlock()
	n.flush()
}

func (n *network) blocksDial(from, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, blocked := n.wall.rules[dial{from, addr}]
	return blocked
}

// blocksConn reports whether a connection that d has made carries nothing, in either direction.
func (n *network) blocksConn(d dial) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.wall.rules[d]
}

// blocksPacket reports whether a UDP packet from the socket at from, on host, to the socket at to is dropped.
func (n *network) blocksPacket(host, from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	isKnown := n.wall.flows[[2]string{from, to}]
	if all, blocked := n.wall.rules[dial{host, to}]; blocked {
		return all || !isKnown
	}
	if !isKnown {
		if n.wall.flows == nil {
			n.wall.flows = map[[2]string]bool{}
		}
		n.wall.flows[[2]string{from, to}] = true
		n.wall.flows[[2]string{to, from}] = true
	}
	return false
}

// portSet says which of a node's ports a blockage closes.
type portSet string

const (
	mgmtPort  portSet = "management"
	userPort  portSet = "user"
	bothPorts portSet = "both"
)

var portSets = []portSet{mgmtPort, userPort, bothPorts}

func (p portSet) addrs(m *machine) []string {
	switch p {
	case mgmtPort:
		return []string{m.mgmt()}
	case userPort:
		return []string{m.user()}
	}
	return []string{m.mgmt(), m.user()}
}

// direction says whose dials a blockage drops.
type direction string

const (
	inbound  direction = "in"  // the dials to the node
	outbound direction = "out" // the node's own dials
	bothWays direction = "both"
)

var directions = []direction{inbound, outbound, bothWays}

// blockage is a fault of a firewall around one node, or on its link to one other node.
type blockage struct {
	node    *machine
	other   *machine // nil: all other nodes, and all clients
	dir     direction
	ports   portSet
	newOnly bool // the connections that are open go on
}

func (b blockage) String() string {
	other := "all"
	if b.other != nil {
		other = b.other.name
	}
	return fmt.Sprintf("block %s and %s: direction %s, ports %s, only new connections %v", b.node.name, other, b.dir, b.ports, b.newOnly)
}

// involves reports whether m is at an end of the blocked connections that the blockage names.
func (b blockage) involves(m *machine) bool { return m == b.node || m == b.other }

// clientHostsMax is how many hosts of clients a blockage covers, so that it includes the clients that start later.
const clientHostsMax = 32

// block replaces the firewall's rules by those of b.
func (w *world) block(b blockage) {
	w.note("%v", b)
	rules := map[dial]bool{}
	add := func(from string, to *machine) {
		for _, addr := range b.ports.addrs(to) {
			rules[dial{from, addr}] = !b.newOnly
		}
	}
	others := []*machine{b.other}
	if b.other == nil {
		others = slices.DeleteFunc(slices.Clone(w.machines), b.involves)
	}
	for _, other := range others {
		if b.dir != outbound {
			add(other.ip, b.node)
		}
		if b.dir != inbound {
			add(b.node.ip, other)
		}
	}
	if b.other == nil && b.dir != outbound {
		for i := range clientHostsMax {
			add((*client).ip(nil, i), b.node)
		}
	}
	w.net.setRules(rules)
}

// closePort blocks a node or a link at random.
func (n *nemesis) closePort() (end func()) {
	b := blockage{dir: inbound, ports: portSets[n.rng.IntN(len(portSets))], newOnly: n.rng.IntN(4) == 0}
	if n.rng.IntN(2) == 0 { // most mistakes in a firewall concern inbound connections
		b.dir = directions[n.rng.IntN(len(directions))]
	}
	if n.rng.IntN(4) == 0 {
		b.node, b.other = n.pair()
	} else {
		b.node = n.machine()
	}
	n.w.block(b)
	return func() { n.w.net.setRules(nil) }
}
