// Package ownhost chooses the address that a node announces if the operator has named none.
package ownhost

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"
)

// lookupTimeout bounds the DNS lookups of one choice.
const lookupTimeout = 2 * time.Second

// Loopback is the choice of a machine that has no network.
const Loopback = "127.0.0.1"

// Hints is what is known about the network of a node's cluster. All fields are optional.
type Hints struct {
	// Network is the name of an interface, or a network such as 10.0.0.0/8. No other address is chosen.
	Network string
	// Former is the host under which the node has last served.
	Former string
	// IsAlone says that the node has no peer. Former is then not preferred, because other machines may be unable to reach it.
	IsAlone bool
	// Join has addresses of other nodes.
	Join []string
}

// Choice is the host that a machine should announce. Host is empty if the node must wait for its network.
type Choice struct {
	Host string
	// IsGuess says that no hint and no route has led to Host. It may be a bridge that only this machine can reach.
	IsGuess bool
}

// address is one address of an interface, with its network.
type address struct {
	netip.Prefix
	device string
}

// machine is the part of the operating system that a choice depends on.
type machine struct {
	addresses []address
	// sourceFor returns the address from which the machine sends to HOST:PORT, or the zero value if there is no route.
	sourceFor func(addr string) netip.Addr
}

// Choose looks at this machine's addresses and routes.
func Choose(h Hints) Choice {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	return h.choose(machine{listAddresses(), func(addr string) netip.Addr { return sourceFor(ctx, addr) }})
}

// IsOwn reports whether this machine has an address.
func IsOwn(host string) bool {
	return slices.ContainsFunc(listAddresses(), func(a address) bool { return a.Addr().String() == host })
}

// choose prefers the former address, and then its network, unless the node is alone. Next is the address from which the machine
// reaches the nodes in Join, and that of the default route. If none applies, a node with Join guesses: its peers reject an
// unreachable address. A node without Join guesses only if it has known no other machine.
func (h Hints) choose(m machine) Choice {
	network, _ := netip.ParsePrefix(h.Network)
	own := slices.DeleteFunc(m.addresses, func(a address) bool {
		if h.Network != "" {
			return a.device != h.Network && !network.Contains(a.Addr()) || a.Addr().IsLinkLocalUnicast()
		}
		return !a.Addr().IsGlobalUnicast()
	})
	former, _ := netip.ParseAddr(h.Former)
	var routed []netip.Addr
	for _, addr := range h.Join {
		routed = append(routed, m.sourceFor(addr))
	}
	isLocalCluster := h.Network == "" && slices.ContainsFunc(routed, netip.Addr.IsLoopback) &&
		!slices.ContainsFunc(routed, netip.Addr.IsGlobalUnicast) && !former.IsGlobalUnicast()
	if isLocalCluster {
		return Choice{Host: routed[slices.IndexFunc(routed, netip.Addr.IsLoopback)].String()}
	}
	if h.IsAlone {
		former = netip.Addr{}
	}
	distant := "192.0.2.1:9" // both addresses are reserved for documentation
	if former.Is6() {
		distant = "[2001:db8::1]:9"
	}
	defaultRoute := m.sourceFor(distant)
	for _, isPreferred := range []func(address) bool{
		func(a address) bool { return a.Addr() == former },
		func(a address) bool { return a.Contains(former) },
		func(a address) bool { return slices.Contains(routed, a.Addr()) },
		func(a address) bool { return a.Addr() == defaultRoute },
		func(address) bool { return h.Network != "" },
	} {
		if i := slices.IndexFunc(own, isPreferred); i >= 0 {
			return Choice{Host: own[i].Addr().String()}
		}
	}
	switch {
	case len(h.Join) > 0 && len(own) > 0:
		return Choice{Host: own[0].Addr().String(), IsGuess: true}
	case h.Network != "", len(h.Join) > 0, former.IsGlobalUnicast():
		return Choice{}
	case len(own) == 0:
		return Choice{Host: Loopback, IsGuess: true}
	}
	return Choice{Host: own[0].Addr().String(), IsGuess: true}
}

func listAddresses() (all []address) {
	interfaces, _ := net.Interfaces() // the node then waits
	for _, device := range interfaces {
		addrs, _ := device.Addrs()
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && device.Flags&net.FlagUp != 0 {
				all = append(all, address{prefix, device.Name})
			}
		}
	}
	return all
}

// sourceFor sends nothing.
func sourceFor(ctx context.Context, addr string) netip.Addr {
	c, err := new(net.Dialer).DialContext(ctx, "udp", addr)
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}
