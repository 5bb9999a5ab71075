package rpcnet

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
)

// Carrier builds authenticated connections on a network's raw connections. The
// default uses TLS over streams and QUIC over packets. An env.Network that also
// implements Carrier replaces it: a simulation controls both ends and omits the
// cryptography. The author of such a network is responsible for authentication.
type Carrier interface {
	// SecureClient and SecureServer correspond to tls.Client and tls.Server.
	SecureClient(raw net.Conn, conf *tls.Config) SecureConn
	SecureServer(raw net.Conn, conf *tls.Config) SecureConn
	// Muxer returns a transport for multiplexed connections over a packet socket.
	Muxer(packet net.PacketConn, o MuxerOptions) Muxer
}

// SecureConn is the subset of tls.Conn that Baton uses.
type SecureConn interface {
	net.Conn
	HandshakeContext(ctx context.Context) error
	ConnectionState() tls.ConnectionState
	// NetConn returns the raw connection.
	NetConn() net.Conn
}

// MuxerOptions holds the settings of quic.Transport that Baton uses.
type MuxerOptions struct {
	ConnContext         func(context.Context, *quic.ClientInfo) (context.Context, error)
	VerifySourceAddress func(net.Addr) bool
	TokenKey, ResetKey  *[32]byte
}

// Muxer is the subset of quic.Transport that Baton uses.
type Muxer interface {
	Listen(conf *tls.Config, q *quic.Config) (MuxListener, error)
	Dial(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error)
	DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error)
	Close() error
}

// MuxListener is the subset of quic.EarlyListener that the server uses.
type MuxListener interface {
	Accept(ctx context.Context) (MuxConn, error)
	Close() error
}

// MuxConn is the subset of quic.Conn that Baton uses. Its errors have quic-go's
// types.
type MuxConn interface {
	OpenStream() (MuxStream, error)
	AcceptStream(ctx context.Context) (MuxStream, error)
	CloseWithError(code quic.ApplicationErrorCode, why string) error
	Context() context.Context
	HandshakeComplete() <-chan struct{}
	// AwaitHandshake waits until the handshake is complete. If 0-RTT was rejected, it
	// makes the connection usable again.
	AwaitHandshake(ctx context.Context) error
	ConnectionState() quic.ConnectionState
	ConnectionStats() quic.ConnectionStats
	RemoteAddr() net.Addr
}

// MuxStream is the subset of quic.Stream that Baton uses.
type MuxStream interface {
	Read(b []byte) (int, error)
	Write(b []byte) (int, error)
	// TryWriteAll writes all of b or, with quic.ErrWouldBlock, nothing.
	TryWriteAll(b []byte) error
	Close() error
	CancelRead(code quic.StreamErrorCode)
	CancelWrite(code quic.StreamErrorCode)
	SetReadDeadline(t time.Time) error
}

// CarrierOf returns network if it implements Carrier, and the default Carrier
// otherwise.
func CarrierOf(network env.Network) Carrier {
	if c, ok := network.(Carrier); ok {
		return c
	}
	return defaultCarrier{}
}

// defaultCarrier implements Carrier with TLS and QUIC.
type defaultCarrier struct{}

func (defaultCarrier) SecureClient(raw net.Conn, conf *tls.Config) SecureConn {
	return tls.Client(raw, conf)
}
func (defaultCarrier) SecureServer(raw net.Conn, conf *tls.Config) SecureConn {
	return tls.Server(raw, conf)
}

func (defaultCarrier) Muxer(packet net.PacketConn, o MuxerOptions) Muxer {
	if c, ok := packet.(udpConn); ok {
		packet = tolerantConn{c}
	}
	t := &quic.Transport{Conn: packet, ConnContext: o.ConnContext, VerifySourceAddress: o.VerifySourceAddress}
	if o.TokenKey != nil {
		t.TokenGeneratorKey = (*quic.TokenGeneratorKey)(o.TokenKey)
	}
	if o.ResetKey != nil {
		t.StatelessResetKey = (*quic.StatelessResetKey)(o.ResetKey)
	}
	return quicMuxer{t}
}

type quicMuxer struct{ t *quic.Transport }

func (m quicMuxer) Listen(conf *tls.Config, q *quic.Config) (MuxListener, error) {
	l, err := m.t.ListenEarly(conf, q)
	if err != nil {
		return nil, err
	}
	return quicListener{l}, nil
}

func (m quicMuxer) Dial(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error) {
	return asMuxConn(m.t.Dial(ctx, to, conf, q))
}

func (m quicMuxer) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error) {
	return asMuxConn(m.t.DialEarly(ctx, to, conf, q))
}

func (m quicMuxer) Close() error { return m.t.Close() }

type quicListener struct{ *quic.EarlyListener }

func (l quicListener) Accept(ctx context.Context) (MuxConn, error) {
	return asMuxConn(l.EarlyListener.Accept(ctx))
}

// quicConn adapts quic.Conn to MuxConn.
type quicConn struct{ *quic.Conn }

func asMuxConn(c *quic.Conn, err error) (MuxConn, error) {
	if err != nil {
		return nil, err
	}
	return quicConn{c}, nil
}

func (c quicConn) OpenStream() (MuxStream, error) { return asMuxStream(c.Conn.OpenStream()) }
func (c quicConn) AcceptStream(ctx context.Context) (MuxStream, error) {
	return asMuxStream(c.Conn.AcceptStream(ctx))
}

func (c quicConn) AwaitHandshake(ctx context.Context) error {
	_, err := c.NextConnection(ctx)
	return err
}

func asMuxStream(s *quic.Stream, err error) (MuxStream, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}
