package rpcnet

import (
	"context"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// What connections and streams count in ServerConfig.Budget, beside their buffers. The figures are estimates that include
// the stacks of goroutines. test/bench/abuse compares them with a node's memory.
const (
	quicConnBytes      = 88 << 10
	streamBytes        = 12 << 10
	waitingStreamBytes = 2 << 10  // a stream in the lobby
	relayBytes         = 12 << 10 // in addition, for a stream that this node relays
)

// shedConn closes a connection for which the budget has no space.
func shedConn(mc MuxConn) {
	_ = mc.CloseWithError(quic.ApplicationErrorCode(connlimit.ErrNoSpace.Code), connlimit.ErrNoSpace.Message)
}

// CountMemory adds bytes to what the node holds for the stream's client, or takes them away if they are negative. It is
// for the requests that ServerConfig.Serve keeps. The end of the stream takes all away.
func (st *Stream) CountMemory(bytes int) { st.holding.Grow(bytes) }

// quic-go does not say how much memory it holds for a connection. The rest of this file bounds it from the connection's
// counters. See also unreadFrames.

const (
	// An unauthenticated QUIC connection counts receivedByteCost for each byte that has arrived beyond handshakeBytes, because
	// data that arrives out of order takes more memory than its size.
	receivedByteCost = 32
	handshakeBytes   = 8 << 10
	countEvery       = 100 * time.Millisecond
	// unsentBytesMax bounds what the streams of a connection hand to QUIC without waiting.
	unsentBytesMax = 64 << 10
)

// countReceived counts the packets of an unauthenticated connection until ctx ends. It uses the system's clock, as QUIC does.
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
