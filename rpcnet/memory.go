package rpcnet

import (
	"context"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/connlimit"
	"github.com/baton-cluster/baton/internal/wire"
)

// What connections and streams count in ServerConfig.Budget, beside their buffers. The figures are estimates that include
// the stacks of goroutines. test/bench/strangers compares them with a node's memory.
const (
	quicConnBytes      = 88 << 10
	streamBytes        = 12 << 10
	waitingStreamBytes = 2 << 10  // a stream in the lobby
	relayBytes         = 12 << 10 // in addition, for a stream that this node relays
	callBytes          = 1 << 10  // a call without a response, beside its payload
	queryBytes         = 6 << 10  // likewise; a query has a goroutine
)

// shedConn closes a connection for which the budget has no room.
func shedConn(mc MuxConn) {
	_ = mc.CloseWithError(quic.ApplicationErrorCode(connlimit.ErrNoRoom.Code), connlimit.ErrNoRoom.Message)
}

// pendingRequests counts the requests of a stream from their arrival to their response. The zero value is ready to use.
type pendingRequests struct {
	mu    sync.Mutex
	bySeq map[uint64]pendingCopies
}

// pendingCopies are the requests with one seq.
type pendingCopies struct{ count, bytes int }

// add returns how many bytes more are pending with r. An owner keeps one copy of a call, but runs each copy of a query.
func (p *pendingRequests) add(r *wire.Request) (bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	copies := p.bySeq[r.GetSeq()]
	switch {
	case r.GetReadOnly():
		bytes = queryBytes + len(r.GetPayload())
	case copies.count == 0:
		bytes = callBytes + len(r.GetPayload())
	default:
		return 0
	}
	if p.bySeq == nil {
		p.bySeq = map[uint64]pendingCopies{}
	}
	p.bySeq[r.GetSeq()] = pendingCopies{copies.count + 1, copies.bytes + bytes}
	return bytes
}

// remove returns how many bytes are no longer pending after a response.
func (p *pendingRequests) remove(seq uint64) (bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	copies := p.bySeq[seq]
	if copies.count <= 1 {
		delete(p.bySeq, seq)
		return copies.bytes
	}
	bytes = copies.bytes / copies.count
	p.bySeq[seq] = pendingCopies{copies.count - 1, copies.bytes - bytes}
	return bytes
}

// quic-go does not say how much memory it holds for a connection. The rest of this file bounds it from the connection's
// counters.

const (
	// A stranger's QUIC connection counts receivedByteCost for each byte that has arrived beyond handshakeBytes, because
	// data that arrives out of order takes more memory than its size.
	receivedByteCost = 32
	handshakeBytes   = 8 << 10
	countEvery       = 100 * time.Millisecond
	// unsentBytesMax bounds what the streams of a connection hand to QUIC without waiting.
	unsentBytesMax = 64 << 10
)

// countReceived counts the packets of a stranger's connection until ctx ends. It uses the system's clock, as QUIC does.
func countReceived(ctx context.Context, qc quicConn, h *connlimit.Holding) {
	var received connlimit.Gauge
	for env.Sleep(ctx, env.OSClock{}, countEvery) == nil {
		received.Set(h, receivedByteCost*max(int(qc.ConnectionStats().BytesReceived)-handshakeBytes, 0))
	}
	received.Set(h, 0)
}

// unsentBytes estimates what QUIC has taken from the streams of a connection, and has not sent. TryWriteAll takes all that
// the peer's flow control allows, however slow the path is (quic-go 0.66), and a client chooses that limit. Write waits
// until the data is sent, so the rest stays in a SendQueue, where it is counted.
type unsentBytes struct {
	conn MuxConn

	mu    sync.Mutex
	bytes int
	sent  uint64 // the connection's BytesSent when bytes was last reduced
}

// tryAdd adds n bytes, and reports false if they do not fit. A nil unsentBytes takes all.
func (u *unsentBytes) tryAdd(n int) bool {
	if u == nil || n == 0 {
		return true
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bytes+n > unsentBytesMax {
		sent := u.conn.ConnectionStats().BytesSent
		u.bytes = max(u.bytes-int(sent-u.sent), 0)
		u.sent = sent
	}
	if u.bytes+n > unsentBytesMax {
		return false
	}
	u.bytes += n
	return true
}
