package env

import (
	"context"
	"net"
	"net/netip"
)

// Resolver is implemented by a Network that can resolve host names.
type Resolver interface {
	LookupHost(ctx context.Context, host string) ([]netip.Addr, error)
}

// ResolveAll returns all IPv4 and IPv6 addresses of addr (host:port): one name may
// resolve to all nodes. If the host is an IP address or cannot be resolved, it
// returns addr.
func ResolveAll(ctx context.Context, n Network, addr string) []string {
	resolver, ok := n.(Resolver)
	host, port, err := net.SplitHostPort(addr)
	if !ok || err != nil || net.ParseIP(host) != nil {
		return []string{addr}
	}
	ips, err := resolver.LookupHost(ctx, host)
	if err != nil || len(ips) == 0 {
		return []string{addr}
	}
	var out []string
	for _, ip := range ips {
		out = append(out, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return out
}
