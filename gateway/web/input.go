package web

import (
	"net/http"
	"sync"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

const (
	// connBytes includes so much input.
	freeInputBytes = 2 << 10
	// inputByteCost is the memory that net/http may need for a byte of input that no handler has seen yet.
	inputByteCost = 24
	// inputBytesMax is where the limits of net/http end that growth.
	inputBytesMax = headerBytesMax + 4<<10
	// A request takes more bytes than its text, because of the records of TLS: at most framingBytes, and one for each
	// framingDivisor.
	framingBytes   = 128
	framingDivisor = 256
)

// serverInput counts the input of a connection for which the HTTP server may hold memory: an unfinished handshake or header,
// or frames of HTTP/2 that it has yet to acknowledge. net/http does not say how much that is. It is safe for concurrent use.
type serverInput struct {
	holding *connlimit.Holding

	mu      sync.Mutex
	state   inputState
	bytes   int
	hasRead bool // since the last request has ended
	memory  connlimit.Gauge
}

type inputState int

const (
	awaitsRequest inputState = iota
	inRequest                // of HTTP/1.1; its handler counts what it keeps of the body
	speaksHTTP2
	isWebSocket
)

// addRead counts n bytes that were read.
func (in *serverInput) addRead(n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.state != isWebSocket {
		in.bytes += n
		in.hasRead = true
		in.count()
	}
}

// count updates the holding. in.mu is held.
func (in *serverInput) count() {
	bytes := min(max(in.bytes-freeInputBytes, 0), inputBytesMax)
	if in.state == inRequest || in.state == isWebSocket {
		bytes = 0
	}
	in.memory.Set(in.holding, inputByteCost*bytes)
}

// setState is called when a request begins, and at an upgrade.
func (in *serverInput) setState(state inputState) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.state = state
	in.count()
}

// endRequest subtracts a request of HTTP/1.1. What remains is the beginning of the next one, which the server has read ahead.
func (in *serverInput) endRequest(r *http.Request) {
	size := len(r.Method) + len(r.RequestURI) + len(r.Host) + int(min(max(r.ContentLength, 0), 1<<30))
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(": \r\n") + len(value)
		}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.state != inRequest {
		return
	}
	if in.hasRead {
		size += framingBytes + size/framingDivisor
	}
	in.bytes = min(max(in.bytes-size, 0), freeInputBytes+inputBytesMax)
	in.hasRead = false
	in.state = awaitsRequest
	in.count()
}

// noteWrite records that the client has taken some output. A user's frames of HTTP/2 then count as acknowledged. Those of
// an unauthenticated client count until its login.
func (in *serverInput) noteWrite() {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.state == speaksHTTP2 && !in.holding.IsUnauthenticated() {
		in.bytes = 0
		in.count()
	}
}
