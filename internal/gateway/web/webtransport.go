package web

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"github.com/quic-go/webtransport-go"

	"github.com/baton-cluster/baton/rpcnet"
)

// Limits of one WebTransport session, in addition to the QUIC connection's.
// Safari connects only to a server that announces all three.
const (
	streamsMax    = 256
	uniStreamsMax = 1
	windowBytes   = 8 << 20
)

type quicConnKey struct{}

// h3Conn is an HTTP/3 connection. It may carry only one WebTransport session in
// its life, because the server's limits and its pacing of refusals count
// connections.
type h3Conn struct {
	*quic.Conn
	used atomic.Bool
}

func (g *Gateway) newWebTransport(h http.Handler) *webtransport.Server {
	return &webtransport.Server{
		H3: &http3.Server{
			Handler: h, Logger: g.cfg.Log, MaxHeaderBytes: headerBytesMax,
			ConnContext: func(ctx context.Context, c *quic.Conn) context.Context {
				return context.WithValue(ctx, quicConnKey{}, &h3Conn{Conn: c})
			},
		},
		CheckOrigin: g.allowOrigin,
		Config:      &webtransport.Config{MaxIncomingStreams: streamsMax, MaxIncomingUniStreams: uniStreamsMax, MaxIncomingData: windowBytes},
	}
}

// serveWebTransport serves one WebTransport session until it ends.
func (g *Gateway) serveWebTransport(w http.ResponseWriter, r *http.Request) {
	c := r.Context().Value(quicConnKey{}).(*h3Conn)
	if c.used.Swap(true) {
		_ = c.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "a connection carries one WebTransport session")
		return
	}
	session, err := g.wt.Upgrade(w, r)
	if err != nil {
		g.cfg.Log.Debug("a WebTransport session was refused", "remote", r.RemoteAddr, "err", err)
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	g.server.ServeConn(&wtConn{session: session, qc: c.Conn}, heartbeat)
}

// wtConn adapts a WebTransport session to rpcnet.MuxConn.
type wtConn struct {
	session *webtransport.Session
	qc      *quic.Conn
}

func (c *wtConn) OpenStream() (rpcnet.MuxStream, error) { return nil, net.ErrClosed }

func (c *wtConn) AcceptStream(ctx context.Context) (rpcnet.MuxStream, error) {
	s, err := c.session.AcceptStream(ctx)
	if err != nil {
		return nil, err
	}
	return wtStream{s}, nil
}

func (c *wtConn) CloseWithError(code quic.ApplicationErrorCode, why string) error {
	return c.session.CloseWithError(webtransport.SessionErrorCode(code), why)
}

func (c *wtConn) Context() context.Context             { return c.session.Context() }
func (c *wtConn) HandshakeComplete() <-chan struct{}   { return complete }
func (c *wtConn) AwaitHandshake(context.Context) error { return nil }

func (c *wtConn) ConnectionState() quic.ConnectionState {
	cs := c.qc.ConnectionState()
	cs.TLS.NegotiatedProtocol = "webtransport"
	return cs
}

func (c *wtConn) ConnectionStats() quic.ConnectionStats { return c.qc.ConnectionStats() }
func (c *wtConn) RemoteAddr() net.Addr                  { return c.qc.RemoteAddr() }

// wtStream adapts a WebTransport stream to rpcnet.MuxStream.
type wtStream struct{ *webtransport.Stream }

// TryWriteAll never writes: a WebTransport stream has no non-blocking write.
func (s wtStream) TryWriteAll([]byte) error { return quic.ErrWouldBlock }

// CancelRead also expires the deadline. In webtransport-go 0.13.0 a Read or Write may stay blocked
// after a cancellation, even when the session has ended, and the node could then never close.
func (s wtStream) CancelRead(code quic.StreamErrorCode) {
	s.Stream.CancelRead(webtransport.StreamErrorCode(code))
	_ = s.SetReadDeadline(time.Unix(1, 0))
}

// CancelWrite expires the deadline as CancelRead does.
func (s wtStream) CancelWrite(code quic.StreamErrorCode) {
	s.Stream.CancelWrite(webtransport.StreamErrorCode(code))
	_ = s.SetWriteDeadline(time.Unix(1, 0))
}
