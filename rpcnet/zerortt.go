package rpcnet

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// 0-RTT (RFC 9001, 4.6; RFC 8446, 8). A client with a session ticket of any
// node may send its first frame to another node together with its handshake. An
// observer of those packets can replay them, to any node, but cannot complete
// the handshake. So:
//
//   - A client sends only one frame in 0-RTT: the AttachReq that proves to a
//     move's target that the client can reach it.
//   - A server passes on only such a frame before the handshake is complete,
//     and ServerConfig.Serve treats it as a hint until Stream.AwaitHandshake
//     returns. All other and later frames wait in the server.
//   - Relaying requires a certificate, and so a full handshake: its
//     configuration disables tickets.

// isAllowedIn0RTT reports whether f may be handled, as a hint, when it arrived in
// 0-RTT. A frame that requests relaying may not, because a replay would make
// this node dial another.
func isAllowedIn0RTT(f *wire.ClientFrame) bool {
	a := f.GetAttach()
	return a.GetMigration() != 0 && len(a.GetToken()) > 0 && !a.GetRelay()
}

// AwaitHandshake waits until the peer has completed its handshake, which proves that
// its data is not a replay. It returns an error if the stream ends first.
func (st *Stream) AwaitHandshake() error {
	select {
	case <-st.conn.qc.HandshakeComplete():
		return nil
	default:
	}
	select {
	case <-st.conn.qc.HandshakeComplete():
		return nil
	case <-st.ctx.Done():
		return io.EOF
	}
}

// awaitHandshake waits for a connection's handshake, updates the counters, and
// reports whether the handshake completed.
func (s *Server) awaitHandshake(qc MuxConn) bool {
	defer s.handshakeDone(handshakeOf(qc))
	select {
	case <-qc.HandshakeComplete():
	case <-qc.Context().Done():
		return false
	case <-s.ctx.Done():
		closeConn(qc)
		return false
	}
	s.counts.add(qc.ConnectionState())
	if h := handshakeOf(qc); h != nil && !h.holding.SetAddress(connlimit.AddressOf(qc.RemoteAddr().String())) {
		shedConn(qc)
		return false
	}
	return true
}

// serverCounts holds the counters of ServerStats.
type serverCounts struct {
	full, resumed, zeroRTT, verified, refused, overflown, crowded atomic.Uint64
}

func (c *serverCounts) add(cs quic.ConnectionState) {
	switch {
	case cs.Used0RTT:
		c.zeroRTT.Add(1)
	case cs.TLS.DidResume:
		c.resumed.Add(1)
	default:
		c.full.Add(1)
	}
}

// ServerStats counts connections. Full, Resumed and ZeroRTT count the completed
// handshakes by kind.
type ServerStats struct {
	Full    uint64 // full handshakes, in which the server sent its certificate
	Resumed uint64 // handshakes resumed from a TLS ticket, without 0-RTT
	ZeroRTT uint64
	// AddrVerified counts the handshakes, complete or not, whose address was
	// validated.
	AddrVerified uint64
	// Refused counts the connections that a limit refused before their handshake.
	// Overflown counts the connections that QUIC refused because its accept queue
	// was full.
	Refused   uint64
	Overflown uint64
	// WaitingMost is the peak number of handshakes that waited for a processor,
	// and WaitingMax is the limit.
	WaitingMost, WaitingMax int
	// Crowded counts the sessions that were refused with CONNECTION_FULL.
	Crowded uint64
	// Open and Sessions are the current numbers of connections and of sessions on
	// them.
	Open, Sessions int
}

// Stats returns the server's connection counters.
func (s *Server) Stats() ServerStats {
	st := ServerStats{
		Full: s.counts.full.Load(), Resumed: s.counts.resumed.Load(),
		ZeroRTT: s.counts.zeroRTT.Load(), AddrVerified: s.counts.verified.Load(),
		Refused: s.counts.refused.Load(), Overflown: s.counts.overflown.Load(), Crowded: s.counts.crowded.Load(),
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	st.Open, st.WaitingMost, st.WaitingMax = len(s.conns), s.slots.Peak, s.slots.Max
	for _, c := range s.conns {
		st.Sessions += len(c.sessions)
	}
	return st
}

// PoolStats counts a pool's connections by kind. The first three are
// disjoint. A warm connection or stream is opened to a move's target, before
// the pivot.
type PoolStats struct {
	ZeroRTT  uint64 // warm: the first frame was accepted in 0-RTT
	Fallback uint64 // warm: 0-RTT was offered and refused; the node's keys or limits differ
	Full     uint64 // no 0-RTT was offered: there was no ticket, or the connection is not warm
	// WarmFull counts the warm connections in Full: there was no ticket.
	WarmFull uint64
	// WarmReused counts the warm streams that reused an existing connection.
	WarmReused uint64
	// Failed counts the failed dials. Refused counts the subset that a node
	// refused because it was overloaded.
	Failed, Refused uint64
}

// connectWith0RTT is like connect, but may send a first frame in 0-RTT. It returns
// when the handshake is complete. The stream is nil unless the node accepted
// the frame in 0-RTT.
func (p *ConnPool) connectWith0RTT(ctx context.Context, d Dialer, to net.Addr, conf *tls.Config, early []byte) (MuxConn, MuxStream, error) {
	qc, err := d.DialEarly(ctx, to, conf, p.cfg.QUIC)
	if err != nil {
		return nil, nil, err
	}
	var qs MuxStream
	offered := false
	select {
	case <-qc.HandshakeComplete(): // there was no ticket, or the handshake has already finished
	default:
		offered = true
		if qs, err = qc.OpenStream(); err == nil {
			err = qs.TryWriteAll(early)
		}
	}
	if waited := qc.AwaitHandshake(ctx); waited != nil {
		_ = qc.CloseWithError(0, "")
		return nil, nil, waited
	}
	state := qc.ConnectionState()
	used := state.Used0RTT
	offered = offered || state.TLS.DidResume
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case used:
		p.stats.ZeroRTT++
	case offered:
		p.stats.Fallback++
	default:
		p.stats.Full++
		p.stats.WarmFull++
	}
	if !used || err != nil {
		return qc, nil, nil // the caller resends the frame
	}
	return qc, qs, nil
}
