package web

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/worker/admission"
)

// What connections and requests count in the node's connlimit.Budget, beside their buffers. The figures are estimates that
// include the stacks of goroutines. test/bench/abuse compares them with a node's memory.
const (
	connBytes         = 20 << 10
	tlsBytes          = 24 << 10 // in addition
	requestBytes      = 8 << 10
	headerFieldBytes  = 128      // beside its text
	http2RequestBytes = 16 << 10 // in addition: the request has goroutines and buffers of its own
)

type socketKey struct{}

// withSocket is the http.Server's ConnContext.
func withSocket(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, socketKey{}, socketOf(c))
}

// requestCounter gives each request its client's address, and a holding in the budget. The handler finds that with
// connlimit.FromContext, and logs it in when it has accepted the credentials.
type requestCounter struct {
	proxies func() admission.Proxies
	next    http.Handler
}

func (c requestCounter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s := r.Context().Value(socketKey{}).(*socket)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	// A client of HTTP/2 can keep any number of responses waiting, also refusals. Only the end of its connection frees them.
	endsConn := s.http2 != nil && !s.isProxy
	evict := cancel
	if endsConn {
		evict = s.abort
	}
	if s.http2 != nil {
		s.http2.startRequest()
	}
	client := c.proxies().Client(r)
	holding, ok := s.addRequest(r, connlimit.AddressOf(client), evict)
	if r.ProtoMajor == 2 {
		s.input.setState(speaksHTTP2)
		// The server sends the end of the response after this function has returned, and then ends the context.
		defer func() { context.AfterFunc(r.Context(), holding.Release) }()
	} else {
		s.input.setState(inRequest)
		defer s.input.endRequest(r)
		defer holding.Release()
	}
	if !ok {
		if endsConn {
			evict()
		}
		s.refuseForMemory(w, r)
		return
	}
	if !s.isProxy && s.holding.IsUnauthenticated() && time.Since(s.since) > rpcnet.LoginTimeout {
		w.Header().Set("Connection", "close") // with HTTP/2 this sends GOAWAY
	}
	r = r.WithContext(connlimit.NewContext(ctx, holding))
	r.RemoteAddr = client
	c.next.ServeHTTP(w, r)
}

// addRequest returns the holding of a request of the client at address. It reports false if there is no space.
//
// The connection of a proxy serves many clients, so it is neither counted nor closed for any of them. Proxies take a node
// whose connections break for failed. Each of its requests counts for its own client instead.
func (s *socket) addRequest(r *http.Request, address string, evict func()) (h *connlimit.Holding, ok bool) {
	if !s.isProxy {
		return s.holding.AddPart(sizeOfRequest(r), evict)
	}
	s.holding.Exempt()
	h, _ = s.holding.AddPart(connBytes+sizeOfRequest(r), evict) // the part of an exempt holding needs no space
	return h, h.CountAsUnauthenticated(address)
}

func sizeOfRequest(r *http.Request) int {
	size := requestBytes + 2*len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			size += headerFieldBytes + len(name) + len(value)
		}
	}
	if r.ProtoMajor == 2 {
		size += http2RequestBytes
		if r.ContentLength != 0 { // the server buffers a body that the handler has not read
			size += int(min(uint64(r.ContentLength), http2StreamBufferBytes))
		}
	}
	return size
}

// refuseForMemory sends an error in the form of the HTTP API. An EventSource gets a stream that ends at once instead, because
// it never reconnects after an error.
func (s *socket) refuseForMemory(w http.ResponseWriter, r *http.Request) {
	s.onRefusal(connlimit.ErrNoSpace.Code)
	h := w.Header()
	if r.ProtoMajor == 1 {
		h.Set("Connection", "close")
	}
	if r.Header.Get("Accept") == "text/event-stream" {
		h.Set("Content-Type", "text/event-stream")
		return
	}
	h.Set("Content-Type", "application/json")
	h.Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = fmt.Fprintf(w, `{"code":%q,"message":%q,"retryable":true}`, connlimit.ErrNoSpace.Code.Label(), connlimit.ErrNoSpace.Message)
}
