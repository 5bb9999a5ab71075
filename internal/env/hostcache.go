package env

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// cachedLookupTimeout is how long to wait for a name server if an address is
	// cached.
	cachedLookupTimeout = 250 * time.Millisecond
	// lookupTimeout bounds a lookup. It leaves the resolver time to try the next
	// name server, which it does after some seconds.
	lookupTimeout = 20 * time.Second
	// namesMax bounds the number of cached names.
	namesMax = 4096
)

// hostCache resolves host names, and falls back to the last result if no name
// server responds. Otherwise a cluster could not elect a leader while its name
// servers are down.
type hostCache struct {
	resolve func(ctx context.Context, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	hosts map[string]*hostEntry
}

type hostEntry struct {
	ips     []netip.Addr  // the last result
	err     error         // of the last lookup
	pending chan struct{} // closed when the pending lookup has ended; nil if there is none
}

var osHosts = hostCache{hosts: map[string]*hostEntry{}, resolve: func(ctx context.Context, host string) ([]netip.Addr, error) {
	ips, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	var out []netip.Addr
	for _, ip := range ips { // LookupNetIP would lose their zones
		addr, _ := netip.AddrFromSlice(ip.IP)
		out = append(out, addr.Unmap().WithZone(ip.Zone))
	}
	return out, err
}}

// LookupHost implements Resolver. If no name server responds, it returns the
// host's last known addresses.
func (OSNetwork) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	return osHosts.lookup(ctx, host)
}

func (n *hostCache) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[host]
	if h == nil {
		if len(n.hosts) >= namesMax {
			clear(n.hosts)
		}
		h = &hostEntry{}
		n.hosts[host] = h
	}
	if h.pending == nil {
		h.pending = make(chan struct{})
		go n.refresh(h, host)
	}
	if h.ips != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cachedLookupTimeout)
		defer cancel()
	}
	busy := h.pending
	n.mu.Unlock()
	select {
	case <-busy:
	case <-ctx.Done():
	}
	n.mu.Lock()
	switch {
	case h.ips != nil:
		return slices.Clone(h.ips), nil
	case h.pending == busy:
		return nil, ctx.Err()
	}
	return nil, h.err
}

// refresh resolves a host and updates its entry, even if all callers have given
// up.
func (n *hostCache) refresh(h *hostEntry, host string) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, err := n.resolve(ctx, host)
	n.mu.Lock()
	defer n.mu.Unlock()
	var failed *net.DNSError
	if err == nil || errors.As(err, &failed) && failed.IsNotFound {
		h.ips = ips
	}
	h.err = err
	close(h.pending)
	h.pending = nil
}

// dialFastest dials all of a host's addresses concurrently, and returns the first
// connection, or the last error. An early refusal is not conclusive: that
// address may be unused, while the host's real address is slow to respond.
func dialFastest(ctx context.Context, d *net.Dialer, ips []netip.Addr, port string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result, len(ips))
	for _, ip := range ips {
		go func() {
			conn, err := d.DialContext(ctx, "tcp", net.JoinHostPort(ip.Unmap().String(), port))
			results <- result{conn, err}
		}()
	}
	var err error
	for left := len(ips) - 1; left >= 0; left-- {
		r := <-results
		if r.err == nil {
			go func() {
				for range left {
					if late := <-results; late.err == nil {
						_ = late.conn.Close()
					}
				}
			}()
			return r.conn, nil
		}
		err = r.err
	}
	return nil, err
}
