package web

import (
	"context"
	"net/http"
	"sync"

	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/rpcnet"
)

// sharedConns limits the clients whose requests do not each hold a connection from their own address: those that speak
// HTTP/2, and those behind a trusted proxy. Their requests and WebSockets get the limits of connections.
type sharedConns struct {
	proxies                 admission.Proxies
	totalMax, perAddressMax int

	mu        sync.Mutex
	total     int
	byAddress map[string]int
}

func newSharedConns(proxies admission.Proxies) *sharedConns {
	return &sharedConns{proxies: proxies, totalMax: rpcnet.ConnsMaxDefault, perAddressMax: rpcnet.ConnsPerIPMaxDefault, byAddress: map[string]int{}}
}

// add adds n to the count of an address, unless that exceeds a limit.
func (c *sharedConns) add(address string, n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.total+n > c.totalMax || c.byAddress[address]+n > c.perAddressMax {
		return false
	}
	c.total += n
	if c.byAddress[address] += n; c.byAddress[address] == 0 {
		delete(c.byAddress, address)
	}
	return true
}

// limit gives each request its client's address. It aborts the requests beyond the limits, and passes all others to next.
func (c *sharedConns) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if client := c.proxies.Client(r); r.ProtoMajor == 2 || client != r.RemoteAddr {
			address := string(admission.Address(client))
			if !c.add(address, 1) {
				panic(http.ErrAbortHandler)
			}
			p := &place{release: func() { c.add(address, -1) }}
			defer func() { p.release() }()
			r = r.WithContext(context.WithValue(r.Context(), placeKey{}, p))
			r.RemoteAddr = client
		}
		next.ServeHTTP(w, r)
	})
}

// place is a request's part of the limits.
type place struct{ release func() }

type placeKey struct{}

// keepPlace lets a connection outlive the request that has opened it. The request stays counted until ctx ends.
func keepPlace(ctx context.Context, r *http.Request) {
	if p, ok := r.Context().Value(placeKey{}).(*place); ok {
		context.AfterFunc(ctx, p.release)
		p.release = func() {}
	}
}
