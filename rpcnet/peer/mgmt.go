package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Defaults and limits of the management port.
const (
	// mgmtHandshakeTimeout is generous for one round trip and two signatures.
	mgmtHandshakeTimeout = 5 * time.Second
	// mgmtConnsMax bounds established connections: each node of a cluster of
	// hundreds keeps a few to each server.
	mgmtConnsMax = 4096
	// mgmtHandshakesMax bounds unauthenticated connections. A host that exceeds
	// it loses its own oldest connections, and never displaces an established
	// peer.
	mgmtHandshakesMax = 256
	// mgmtAcceptPause is the wait after a failed accept (out of descriptors).
	mgmtAcceptPause = 50 * time.Millisecond
)

// mgmtKeepAlive detects vanished peers, for protocols that have no pings of
// their own.
var mgmtKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 4}

// MgmtConfig configures the management port. Zero durations and counts mean the
// defaults.
type MgmtConfig struct {
	Network env.Network
	Clock   env.Clock
	// Addr is host:port to listen on.
	Addr string
	// TLS must require and verify the client's certificate, and list the offered
	// protocols in NextProtos.
	TLS   *tls.Config
	Guard *Guard       // tracks the connections; may be nil
	Log   *slog.Logger // nil: silent
	// HandshakeTimeout bounds the time from accept to an established
	// connection (5 s).
	HandshakeTimeout time.Duration
	// ConnsMax bounds established connections (4096); beyond it, a new connection
	// is closed. HandshakesMax bounds unfinished handshakes (256); beyond it, the
	// host with the most loses its oldest handshake.
	ConnsMax      int
	HandshakesMax int
}

// Mgmt owns the TLS listener on the management port and dispatches connections
// by ALPN. It bounds the number and duration of unauthenticated connections,
// and no other code sees their bytes.
type Mgmt struct {
	cfg    MgmtConfig
	ln     net.Listener
	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // of Serve and all connections' goroutines

	unauthenticated connlimit.Set  // connections without a finished handshake
	refusals        rate.Sometimes // limits the warnings of refused certificates

	mu          sync.Mutex
	handlers    map[string]func(net.Conn)
	conns       map[*mgmtConn]struct{}
	handshaking int // number of conns without a finished handshake
	closed      bool
}

// ListenMgmt binds the port. Serve must follow. The error is a *wire.Error,
// UNAVAILABLE where the port is taken or cannot be bound.
func ListenMgmt(cfg MgmtConfig) (*Mgmt, error) {
	if cfg.TLS == nil || len(cfg.TLS.NextProtos) == 0 {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the management port needs a TLS configuration that names its protocols")
	}
	if cfg.Clock == nil {
		cfg.Clock = env.OSClock{}
	}
	if cfg.Network == nil {
		cfg.Network = env.OSNetwork{}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.HandshakeTimeout <= 0 {
		cfg.HandshakeTimeout = mgmtHandshakeTimeout
	}
	if cfg.ConnsMax <= 0 {
		cfg.ConnsMax = mgmtConnsMax
	}
	if cfg.HandshakesMax <= 0 {
		cfg.HandshakesMax = mgmtHandshakesMax
	}
	ln, err := cfg.Network.Listen(cfg.Addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the management port %s is in use by another process; stop that process or choose another port",
			cfg.Addr,
		)
	}
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "cannot listen on the management port %s: %w", cfg.Addr, err)
	}
	m := &Mgmt{cfg: cfg, ln: ln, handlers: map[string]func(net.Conn){}, conns: map[*mgmtConn]struct{}{}}
	m.refusals.Interval = time.Minute
	m.unauthenticated.Max = cfg.HandshakesMax
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m, nil
}

// Addr is the bound address.
func (m *Mgmt) Addr() net.Addr { return m.ln.Addr() }

// Handle sets the handler of a protocol. fn is called on its own goroutine with
// a SecureConn after the handshake. It owns the connection, and may keep it
// after returning. Call Handle before Serve.
func (m *Mgmt) Handle(alpn string, fn func(net.Conn)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handlers[alpn] = fn
}

// Serve accepts until Close, and then returns nil.
func (m *Mgmt) Serve() error {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return nil
	}
	m.wg.Add(1)
	m.mu.Unlock()
	defer m.wg.Done()
	for {
		raw, err := m.ln.Accept()
		if err == nil {
			m.startHandshake(raw)
			continue
		}
		if m.ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the management port's listener broke: %w", err)
		}
		m.cfg.Log.Warn("cannot accept on the management port", "err", err)
		if env.Sleep(m.ctx, m.cfg.Clock, mgmtAcceptPause) != nil {
			return nil
		}
	}
}

// Close stops listening, closes every connection that is still open, and waits
// for the goroutines of all handlers. It may be called repeatedly.
func (m *Mgmt) Close() error {
	m.mu.Lock()
	m.closed = true
	conns := make([]*mgmtConn, 0, len(m.conns))
	for c := range m.conns {
		conns = append(conns, c)
	}
	m.mu.Unlock()
	m.cancel()
	_ = m.ln.Close()
	for _, c := range conns {
		_ = c.Close()
	}
	m.wg.Wait()
	return nil
}

// startHandshake registers a connection and starts its handshake on a new goroutine.
func (m *Mgmt) startHandshake(raw net.Conn) {
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(mgmtKeepAlive)
	}
	c := &mgmtConn{Conn: raw, mgmt: m}
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		_ = raw.Close()
		return
	}
	m.conns[c] = struct{}{}
	m.handshaking++
	m.wg.Add(1)
	m.mu.Unlock()
	if evicted := m.unauthenticated.Add(raw); evicted != nil {
		m.cfg.Log.Debug("too many unfinished handshakes on the management port", "closed", evicted.RemoteAddr())
	}
	go func() {
		defer m.wg.Done()
		m.handshake(c)
	}()
}

// handshake performs the TLS handshake, and then runs the protocol's handler.
func (m *Mgmt) handshake(c *mgmtConn) {
	t := rpcnet.CarrierOf(m.cfg.Network).SecureServer(m.cfg.Guard.Wrap(c), m.cfg.TLS)
	// One deadline for the whole handshake, so that a peer cannot extend it by
	// trickling bytes.
	_ = c.SetDeadline(env.DeadlineAfter(m.cfg.HandshakeTimeout))
	err := t.HandshakeContext(m.ctx)
	if err == nil {
		err = m.cfg.Guard.Admit(t)
	}
	if wire.CodeOf(err) == wire.Code_NOT_AUTHORISED {
		m.refusals.Do(func() {
			m.cfg.Log.Warn("a certificate was refused on the management port", "remote", c.RemoteAddr(), "err", err)
		})
	}
	m.unauthenticated.Remove(c.Conn)
	fn, ok := m.finishHandshake(c, t.ConnectionState().NegotiatedProtocol)
	if err != nil || !ok {
		// Close the socket, not the TLS connection, which would wait for the peer
		// to accept the closing alert.
		closeSocket(t)
		m.cfg.Log.Debug("connection refused on the management port", "remote", c.RemoteAddr(), "err", err)
		return
	}
	_ = c.SetDeadline(time.Time{})
	fn(t)
}

// finishHandshake counts a connection as established and returns its handler.
// It reports false if there is no handler, the connection is closed, or
// ConnsMax is exceeded.
func (m *Mgmt) finishHandshake(c *mgmtConn, alpn string) (func(net.Conn), bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handshaking--
	if len(m.conns)-m.handshaking > m.cfg.ConnsMax {
		return nil, false
	}
	if _, open := m.conns[c]; !open {
		return nil, false
	}
	fn, ok := m.handlers[alpn]
	return fn, ok
}

// mgmtConn is an accepted socket that Mgmt tracks until it is closed.
type mgmtConn struct {
	net.Conn
	mgmt *Mgmt
}

func (c *mgmtConn) Close() error {
	c.mgmt.mu.Lock()
	delete(c.mgmt.conns, c)
	c.mgmt.mu.Unlock()
	return c.Conn.Close()
}
