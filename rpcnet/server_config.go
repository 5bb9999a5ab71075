package rpcnet

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Defaults of ServerConfig and of the client.
const (
	// ConnsMaxDefault bounds a node's user connections.
	ConnsMaxDefault = 100_000
	// ConnsPerIPMaxDefault keeps one address from using all connections. It is
	// high, because a load balancer or a NAT is one address.
	ConnsPerIPMaxDefault = 20_000
	// HandshakesUnverifiedMaxDefault is how many handshakes may be pending before
	// new clients must first validate their address (RFC 9000, 8.1.2), which
	// costs them a round trip.
	HandshakesUnverifiedMaxDefault = 256
	// HandshakesPerSecondMaxDefault limits the rate, and the burst, of new
	// handshakes. A full handshake costs both ends about 0.6 ms of processor
	// time, so the limit keeps a reconnect storm from saturating a small node.
	// Refused clients retry.
	HandshakesPerSecondMaxDefault = 2000
	// StreamsPerConnMaxDefault bounds the streams of one connection.
	StreamsPerConnMaxDefault = 256
	// SessionsPerConnMaxDefault is below the stream limit, so that a stream is
	// left for sending the refusal.
	SessionsPerConnMaxDefault = 240
	// QueueBytesMaxDefault holds a few of the largest frames for a slow reader.
	QueueBytesMaxDefault = 4 * wire.FrameBytesMax
	// IdleTimeoutDefault is how long a connection may receive no packet before it
	// is closed. This is how an idle client detects that its node is dead.
	IdleTimeoutDefault = 5 * time.Second
	// DialTimeoutDefault is short, because trying another node is usually quicker
	// than waiting.
	DialTimeoutDefault = 500 * time.Millisecond
	// FirstFrameTimeoutDefault is how long a client may take to send a stream's
	// first frame.
	FirstFrameTimeoutDefault = 5 * time.Second
	// LoginTimeout is how long a connection may stay open before its first login.
	LoginTimeout = 15 * time.Second
	// ByeTimeoutDefault is how long a client may take to acknowledge the end of a
	// stream when the server closes, and byeTimeouts times as long otherwise.
	ByeTimeoutDefault = 2 * time.Second
	byeTimeouts       = 5
)

// QUIC flow control windows. They start small, because most of the many
// connections are quiet, and grow to hold a few of the largest frames.
const (
	streamWindowBytesInitial = 64 << 10
	streamWindowBytesMax     = 2 << 20
	connWindowBytesInitial   = 128 << 10
	connWindowBytesMax       = 8 << 20
)

// RelayRole is the certificate role that may relay for clients.
const RelayRole = "node"

// ServerConfig configures a Server. Packet, TLS, Hello and Serve are required;
// every other field has a default.
type ServerConfig struct {
	Packet net.PacketConn // the user port; the server closes it
	TLS    *tls.Config    // must offer ALPNUser, and ALPNRelay where nodes relay
	// Network is the network of Packet, and selects the Carrier. nil means TLS
	// and QUIC.
	Network env.Network
	Clock   env.Clock
	Log     *slog.Logger
	// OnRefusal, if set, is called for each connection, login and call that this node refuses. It must be quick.
	OnRefusal func(wire.Code)

	// Hello returns this node's identity and the nodes that it knows. It must be
	// quick.
	Hello func() *wire.HelloOK
	// ClusterID returns the id of this node's cluster, empty before it is known.
	// It is called for each stream. If it is nil, the id from Hello is used.
	ClusterID func() []byte
	// Serve serves one session stream, on its own goroutine. It gets the first
	// frame (Open, Attach or Stream), already checked for version and cluster. It
	// must return soon after the stream's Context ends.
	Serve func(*Stream, *wire.ClientFrame)
	// Identify reads a peer's role and name from its certificate. Without it no
	// connection may relay.
	Identify func(tls.ConnectionState) (role, name string)

	// TokenKey encrypts address validation tokens; use the same key on all nodes.
	// ResetKey is the key for QUIC stateless resets; keep it across restarts. If
	// nil, they are random.
	TokenKey, ResetKey *[32]byte

	// Budget bounds the memory of all clients together. If it is nil, unauthenticated clients and users have 256 MiB and 4 GiB.
	Budget *connlimit.Budget

	ConnsMax                int
	ConnsPerIPMax           int
	HandshakesUnverifiedMax int
	HandshakesPerSecondMax  int
	HandshakesWaitingMax    int // handshakes that wait for a processor; see admission.go
	StreamsPerConnMax       int
	SessionsPerConnMax      int // further sessions are refused with CONNECTION_FULL
	QueueBytesMax           int // per stream
	IdleTimeout             time.Duration
	FirstFrameTimeout       time.Duration
	ByeTimeout              time.Duration
	RelayDialTimeout        time.Duration
}

// withDefaults returns a copy with every field set, or an error that lists all
// invalid fields.
func (c ServerConfig) withDefaults() (ServerConfig, error) {
	var faults []error
	if c.Packet == nil {
		faults = append(faults, errors.New("rpcnet: ServerConfig.Packet is required"))
	}
	if c.TLS == nil {
		faults = append(faults, errors.New("rpcnet: ServerConfig.TLS is required"))
	}
	if c.Hello == nil {
		faults = append(faults, errors.New("rpcnet: ServerConfig.Hello is required"))
	}
	if c.Serve == nil {
		faults = append(faults, errors.New("rpcnet: ServerConfig.Serve is required"))
	}
	if c.ClusterID == nil {
		c.ClusterID = func() []byte { return c.Hello().GetClusterId() }
	}
	if c.Clock == nil {
		c.Clock = env.OSClock{}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Budget == nil {
		c.Budget = connlimit.NewBudget(connlimit.Config{
			Unauthenticated: connlimit.Limits{Bytes: 256 << 20}, Users: connlimit.Limits{Bytes: 4 << 30}, Clock: c.Clock, Log: c.Log,
		})
	}
	if c.Identify == nil {
		c.Identify = func(tls.ConnectionState) (string, string) { return "", "" }
	}
	faults = append(faults,
		defaultTo("ConnsMax", &c.ConnsMax, ConnsMaxDefault),
		defaultTo("ConnsPerIPMax", &c.ConnsPerIPMax, ConnsPerIPMaxDefault),
		defaultTo("HandshakesUnverifiedMax", &c.HandshakesUnverifiedMax, HandshakesUnverifiedMaxDefault),
		defaultTo("HandshakesPerSecondMax", &c.HandshakesPerSecondMax, HandshakesPerSecondMaxDefault),
		defaultTo("HandshakesWaitingMax", &c.HandshakesWaitingMax, HandshakesWaitingMaxDefault()),
		defaultTo("StreamsPerConnMax", &c.StreamsPerConnMax, StreamsPerConnMaxDefault),
		defaultTo("SessionsPerConnMax", &c.SessionsPerConnMax, SessionsPerConnMaxDefault),
		defaultTo("QueueBytesMax", &c.QueueBytesMax, QueueBytesMaxDefault),
		defaultTo("IdleTimeout", &c.IdleTimeout, IdleTimeoutDefault),
		defaultTo("FirstFrameTimeout", &c.FirstFrameTimeout, FirstFrameTimeoutDefault),
		defaultTo("ByeTimeout", &c.ByeTimeout, ByeTimeoutDefault),
		defaultTo("RelayDialTimeout", &c.RelayDialTimeout, DialTimeoutDefault),
	)
	return c, errors.Join(faults...)
}

// defaultTo sets *v to def if it is zero, and returns an error if it is
// negative.
func defaultTo[T int | time.Duration](name string, v *T, def T) error {
	if *v < 0 {
		return errors.New("rpcnet: " + name + " must not be negative")
	}
	if *v == 0 {
		*v = def
	}
	return nil
}

// quicServerConfig returns the server's QUIC configuration. A session ticket
// records the limits, and a node with lower limits than the ticket's rejects
// 0-RTT (RFC 9000, 7.4.1), so they must be the same on all nodes.
//
// The server sends keepalives too, at half of the timeout that both ends have agreed
// on. Otherwise a pause of 3 s would end some of its idle connections: quic-go 0.66
// may check the timeout before it has read the keepalives that wait in the socket,
// but it sends an overdue keepalive first, which restarts the timeout.
func quicServerConfig(c ServerConfig) *quic.Config {
	q := QUICStormConfig(QUICClientConfig(c.IdleTimeout))
	q.MaxIncomingStreams = int64(c.StreamsPerConnMax)
	q.Allow0RTT = true
	q.Tracer = traceUnreadFrames
	return q
}

// packetBytes is the maximum packet size: the smallest that QUIC allows, which
// fits a link with an MTU of 1280. The size is never raised, because quic-go
// does not lower it again when the path changes: small packets would keep the
// connection alive while large packets are lost.
const packetBytes = 1200

// In a reconnect storm both ends may be too busy to respond in time, and each
// connection that times out costs another handshake. So these factors extend
// the idle timeout and the handshake's idle timeout. QUIC uses the shorter of
// both ends' timeouts, so nodes always offer the extended values.
const (
	stormIdles          = 4
	stormHandshakeIdles = 2
)

// QUICStormConfig returns base with the extended timeouts, for dialling during
// a reconnect storm.
func QUICStormConfig(base *quic.Config) *quic.Config {
	c := base.Clone()
	c.MaxIdleTimeout *= stormIdles
	c.KeepAlivePeriod *= stormIdles
	c.HandshakeIdleTimeout *= stormHandshakeIdles
	return c
}

// QUICClientConfig returns the QUIC configuration for dialling user and relay
// connections. One keepalive per half idle
// timeout is enough, because QUIC retransmits it; more would dominate the cost
// of idle clients.
func QUICClientConfig(idle time.Duration) *quic.Config {
	return &quic.Config{
		InitialPacketSize:              packetBytes,
		DisablePathMTUDiscovery:        true,
		MaxIdleTimeout:                 idle,
		HandshakeIdleTimeout:           idle,
		KeepAlivePeriod:                idle / 2,
		InitialStreamReceiveWindow:     streamWindowBytesInitial,
		MaxStreamReceiveWindow:         streamWindowBytesMax,
		InitialConnectionReceiveWindow: connWindowBytesInitial,
		MaxConnectionReceiveWindow:     connWindowBytesMax,
		MaxIncomingStreams:             -1,
		MaxIncomingUniStreams:          -1,
	}
}
