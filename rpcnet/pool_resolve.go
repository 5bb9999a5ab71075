package rpcnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// resolveTime bounds a DNS lookup, and how long its result is valid.
const resolveTime = 20 * time.Second

// nameLookup is a DNS lookup, shared by all dials of the name.
type nameLookup struct {
	done chan struct{}
	to   []net.Addr // the resolved addresses; valid once the lookup has ended
	err  error
	at   time.Duration // when the lookup ended
}

// resolve returns the address to dial for addr. It waits at most limit, but
// leaves a slow lookup running for the next dial: if one name server is down,
// the resolver needs some seconds to try the next, and would otherwise start
// over with each dial. If a name has several addresses, each failed dial
// advances to the next, because one of the nodes may be dead.
func (p *ConnPool) resolve(ctx context.Context, addr string, limit time.Duration) (net.Addr, error) {
	if ap, err := netip.ParseAddrPort(addr); err == nil {
		return net.UDPAddrFromAddrPort(ap), nil
	}
	p.mu.Lock()
	l := p.names[addr]
	if l == nil || l.at > 0 && p.cfg.Clock.Now()-l.at > resolveTime {
		l = &nameLookup{done: make(chan struct{})}
		p.names[addr] = l
		p.wg.Go(func() { p.lookUp(addr, l) })
	}
	p.mu.Unlock()
	late := make(chan struct{})
	t := p.cfg.Clock.AfterFunc(limit, func() { close(late) })
	defer t.Stop()
	select {
	case <-l.done:
	case <-late:
		return nil, fmt.Errorf("no name server answered within %v", limit)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.names[addr] == l {
		delete(p.names, addr) // a result is used once
	}
	if l.err != nil {
		return nil, l.err
	}
	return l.to[p.turns[addr]%len(l.to)], nil
}

func (p *ConnPool) lookUp(addr string, l *nameLookup) {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	t := p.cfg.Clock.AfterFunc(resolveTime, cancel)
	defer t.Stop()
	to, err := p.cfg.resolve(ctx, addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	l.to, l.err, l.at = to, err, p.cfg.Clock.Now()
	if err != nil && p.names[addr] == l {
		delete(p.names, addr) // the next dial retries
	}
	close(l.done)
}

// resolveUDP returns the addresses of host:port, IPv4 first. It returns at
// least one address, or an error.
func resolveUDP(ctx context.Context, addr string) ([]net.Addr, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, err
	}
	ips, err := env.OSNetwork{}.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	var four, six []net.Addr
	for _, ip := range ips {
		to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip.Unmap(), uint16(n)))
		if ip.Unmap().Is4() {
			four = append(four, to)
		} else {
			six = append(six, to)
		}
	}
	return append(four, six...), nil
}
