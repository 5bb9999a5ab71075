package web

import (
	"net/http"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/net/httphost"
	"github.com/baton-cluster/baton/rpcnet"
)

// http2Config bounds what one HTTP/2 connection holds (P9), and detects clients that are lost or do not read.
func http2Config() *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams: 128, MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: 64 << 10, MaxReceiveBufferPerConnection: 1 << 20,
		SendPingTimeout: idleTimeout, PingTimeout: requestTimeout, WriteByteTimeout: requestTimeout,
	}
}

// http2Requests counts the running requests of HTTP/2 connections. With HTTP/1.1 each request needs a connection, so
// these get the limits of connections.
type http2Requests struct {
	totalMax, perAddressMax int

	mu        sync.Mutex
	total     int
	byAddress map[string]int
}

func newHTTP2Requests() *http2Requests {
	return &http2Requests{totalMax: rpcnet.ConnsMaxDefault, perAddressMax: rpcnet.ConnsPerIPMaxDefault, byAddress: map[string]int{}}
}

// add adds n to the requests of an address, unless that exceeds a limit.
func (c *http2Requests) add(address string, n int) bool {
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

// limit resets the streams of the requests beyond the limits, and passes all others to next.
func (c *http2Requests) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			address := httphost.HostOf(r.RemoteAddr)
			if !c.add(address, 1) {
				panic(http.ErrAbortHandler)
			}
			defer c.add(address, -1)
		}
		next.ServeHTTP(w, r)
	})
}

// suspendWriteDeadline lets a request wait longer than requestTimeout before it responds. HTTP/2 resets a stream at its
// write deadline, whereas HTTP/1.1 only fails a write.
func suspendWriteDeadline(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 2 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // HTTP/2 supports deadlines
	}
}
