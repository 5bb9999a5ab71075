package peer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/gopool"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// Limits of calls between nodes.
const (
	// callsMax bounds the calls in flight on one inbound connection.
	callsMax = 1024
	// inFlightBytesMax bounds the total size of those calls' bodies.
	inFlightBytesMax = 64 << 20
	// pendingBytesMax bounds the write queue of one connection. It holds a frame
	// of the largest size, and more.
	pendingBytesMax = 64 << 20
	// helloBytesMax bounds the first frame, read before its sender is known.
	helloBytesMax = 4 << 10
	// idBytesMax bounds a node or cluster id in a hello.
	idBytesMax = 64
	// messageBytesMax bounds an error message.
	messageBytesMax = 4 << 10
	// dialTimeout bounds dialling, TLS and hello together.
	dialTimeout = 5 * time.Second
	// keepaliveInterval is how often the dialling side sends a ping. Either side
	// closes a connection that receives nothing for missedKeepalivesMax
	// intervals. Both must be the same on all nodes.
	keepaliveInterval   = 5 * time.Second
	missedKeepalivesMax = 4
	// tcpUserTimeout is how long sent data may stay unacknowledged before the
	// connection fails. Its pending calls can then be retried on another
	// connection.
	tcpUserTimeout = 4 * time.Second
	// probeTimeout is how long a connection may make no progress after a call was
	// abandoned. After that, new calls use another connection.
	probeTimeout = time.Second
	// writeTimeout applies to each chunkBytes written, not to a frame, so that a
	// slow link is not mistaken for a dead link.
	writeTimeout = 10 * time.Second
	chunkBytes   = 256 << 10
	// bufferKeepBytes is the size up to which a connection keeps its
	// buffers between frames.
	bufferKeepBytes = 1 << 20
	// callTimeoutMax bounds the timeout that a caller can request.
	callTimeoutMax = time.Hour
)

// tcpKeepAlive makes the kernel probe idle connections.
var tcpKeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 4}

// Config configures the calls from and to one node.
type Config struct {
	// Self is this node's id; empty for an operator's program.
	Self string
	// ClusterID returns the cluster's id, or nil while it is unknown. A nil
	// function means always unknown. It must be quick.
	ClusterID func() []byte
	// Cell is the name of this node's cell; empty for the first cell. LogID returns the id of that cell's
	// log, which must be final once ClusterID has returned an id. A nil function means the empty id.
	Cell  string
	LogID func() []byte
	// Services serves inbound calls. If it is nil, no method is served.
	Services *Services
	Network  env.Network
	Clock    env.Clock
	// TLS is for dialling. ALPN, if not empty, replaces its NextProtos.
	TLS   *tls.Config
	ALPN  string
	Guard *Guard // tracks outbound connections; may be nil
	// Identify returns role and name in a verified certificate.
	Identify func(tls.ConnectionState) (role, name string)
	Log      *slog.Logger // nil: silent
	// DialTimeout bounds connecting to another node, including handshakes (5 s).
	// It also bounds the wait for an inbound connection's first frame.
	DialTimeout time.Duration
	// CallsMax bounds the calls in flight on an inbound connection of ControlLane (1024).
	// Further calls fail with OVERLOADED, without running.
	CallsMax int

	keepalive time.Duration // tests only
	level     uint32        // tests only: replaces the feature level in hellos
}

// Peers makes and serves calls, multiplexed over one connection for each
// address and Lane. A connection carries only calls from the side that dialled it.
type Peers struct {
	cfg    Config
	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // of all goroutines but jobs, and of Serve calls
	jobs   gopool.Pool    // runs inbound calls, and failIfOvertaken
	unsent atomic.Int64   // see unsentBytes

	mu     sync.Mutex
	slots  map[route]*connSlot
	served map[net.Conn]struct{}
	closed bool
}

// route identifies an outbound connection.
type route struct {
	addr string
	lane Lane
}

// connSlot holds the connection of one route, or the pending dial.
type connSlot struct {
	route route
	ready chan struct{} // closed once conn or err is set
	conn  *clientConn
	err   error
}

// New returns Peers with no connection. Close must follow.
func New(cfg Config) *Peers {
	if cfg.ClusterID == nil {
		cfg.ClusterID = func() []byte { return nil }
	}
	if cfg.LogID == nil {
		cfg.LogID = func() []byte { return nil }
	}
	if cfg.Services == nil {
		cfg.Services = NewServices()
	}
	if cfg.Network == nil {
		cfg.Network = env.OSNetwork{}
	}
	if cfg.Clock == nil {
		cfg.Clock = env.OSClock{}
	}
	if cfg.Identify == nil {
		cfg.Identify = func(tls.ConnectionState) (string, string) { return "", "" }
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.DialTimeout <= 0 {
		cfg.DialTimeout = dialTimeout
	}
	if cfg.CallsMax <= 0 {
		cfg.CallsMax = callsMax
	}
	if cfg.keepalive <= 0 {
		cfg.keepalive = keepaliveInterval
	}
	if cfg.TLS != nil && cfg.ALPN != "" {
		cfg.TLS = cfg.TLS.Clone()
		cfg.TLS.NextProtos = []string{cfg.ALPN}
	}
	p := &Peers{cfg: cfg, slots: map[route]*connSlot{}, served: map[net.Conn]struct{}{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// requestFunc returns an encoded request for the node that has sent this hello.
type requestFunc func(to *wire.PeerHello) ([]byte, error)

// call sends a request, and returns the encoded response. See Method.Call.
func (p *Peers) call(ctx context.Context, to route, method string, request requestFunc) ([]byte, error) {
	// A pooled connection may have died. If that shows before anything is sent,
	// retry once.
	for attempt := 0; ; attempt++ {
		conn, err := p.getConn(ctx, to, method)
		if err != nil {
			return nil, unsentError{err}
		}
		body, err := request(conn.theirs)
		if err != nil {
			return nil, unsentError{err}
		}
		answer, err := conn.call(ctx, method, body)
		if !errors.Is(err, errNotSent) {
			return answer, err
		}
		if attempt > 0 {
			return nil, unsentError{unavailableError(err, "the connection to %s ended twice before %q was sent", to.addr, method)}
		}
	}
}

// Connect opens the connections that calls within a cell need to the node at addr, unless they are open. The errors are
// those of Method.Call.
func (p *Peers) Connect(ctx context.Context, addr string) error {
	for _, lane := range []Lane{ControlLane, SessionLane} {
		if _, err := p.getConn(ctx, route{addr, lane}, "connect"); err != nil {
			return err
		}
	}
	return nil
}

// unsentError wraps the error of a call that was never sent.
type unsentError struct{ error }

func (e unsentError) Unwrap() error { return e.error }

// WasNeverSent reports whether the call that failed with err was never sent, so that
// it is safe to retry.
func WasNeverSent(err error) bool {
	var e unsentError
	return errors.As(err, &e)
}

// Close fails all pending calls, closes all connections and waits for every
// goroutine, including running handlers. It may be called repeatedly.
func (p *Peers) Close() {
	p.mu.Lock()
	p.closed = true
	var conns []*clientConn
	for _, s := range p.slots {
		if s.conn != nil {
			conns = append(conns, s.conn)
		}
	}
	served := make([]net.Conn, 0, len(p.served))
	for c := range p.served {
		served = append(served, c)
	}
	p.mu.Unlock()
	// Set the error before cancelling, so that pending calls return it.
	for _, c := range conns {
		c.fail(wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is shutting down"))
	}
	p.cancel()
	for _, c := range served {
		closeSocket(c)
	}
	p.wg.Wait()
	p.jobs.Wait()
}

// getConn returns the connection of a route. It dials on a separate goroutine, so
// that a caller who gives up does not cancel the dial for other callers.
func (p *Peers) getConn(ctx context.Context, to route, method string) (*clientConn, error) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is shutting down")
	}
	slot := p.slots[to]
	if slot != nil && slot.conn != nil && slot.conn.needsReplacement() {
		delete(p.slots, to)
		slot.conn.retire()
		slot = nil
	}
	if slot == nil {
		slot = &connSlot{route: to, ready: make(chan struct{})}
		p.slots[to] = slot
		p.wg.Go(func() {
			p.dialSlot(slot)
		})
	}
	p.mu.Unlock()
	select {
	case <-slot.ready:
		return slot.conn, slot.err
	case <-ctx.Done():
		return nil, contextError(ctx.Err(), method, to.addr)
	}
}

// dialSlot dials, stores the result in slot, and marks the slot ready.
func (p *Peers) dialSlot(slot *connSlot) {
	conn, err := p.dial(slot.route.addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	defer close(slot.ready)
	if err == nil && p.closed {
		closeSocket(conn.conn)
		err = wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is shutting down")
	}
	if err != nil {
		slot.err = err
		p.dropSlot(slot)
		return
	}
	slot.conn = conn
	conn.slot = slot
	conn.start()
}

// dropSlot removes a slot, unless it has been replaced. p.mu is held.
func (p *Peers) dropSlot(slot *connSlot) {
	if p.slots[slot.route] == slot {
		delete(p.slots, slot.route)
	}
}

// dial opens a connection for calls.
func (p *Peers) dial(addr string) (*clientConn, error) {
	if p.cfg.TLS == nil {
		return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "no certificate is configured to call other nodes with")
	}
	conn, ours, theirs, err := p.greet(addr, p.cfg.TLS)
	if err != nil {
		return nil, err
	}
	return newClientConn(p, addr, conn, ours.ClusterId, theirs), nil
}

// Dial returns a connection for the protocol alpn to a node of this cluster, which must call Accept. The caller closes it.
func (p *Peers) Dial(addr, alpn string) (rpcnet.SecureConn, error) {
	conf := p.cfg.TLS.Clone()
	conf.NextProtos = []string{alpn}
	conn, _, _, err := p.greet(addr, conf)
	return conn, err
}

// greet connects to addr and exchanges hellos.
func (p *Peers) greet(addr string, conf *tls.Config) (conn rpcnet.SecureConn, ours, theirs *wire.PeerHello, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.DialTimeout)
	defer cancel()
	conn, err = dialSecure(ctx, p.cfg.Network, p.cfg.Guard, conf, addr, func(c net.Conn) (err error) {
		ours = p.newHello()
		if theirs, err = exchangeHellos(c, ours); err != nil {
			return err
		}
		if err = p.checkHello(theirs); err == nil && theirs.Refused != wire.Code_OK {
			err = &wire.Error{Code: theirs.Refused, Message: addr + " rejected the connection: " + theirs.Message}
		}
		return err
	})
	return conn, ours, theirs, err
}

// dialSecure connects to addr, completes the TLS handshake and calls greet, all before the
// deadline of ctx. greet must read from the server: in TLS 1.3 a client learns only then that
// its certificate was rejected.
func dialSecure(
	ctx context.Context,
	network env.Network,
	guard *Guard,
	conf *tls.Config,
	addr string,
	greet func(net.Conn) error,
) (rpcnet.SecureConn, error) {
	raw, err := network.Dial(ctx, addr)
	if err != nil {
		return nil, unavailableError(err, "cannot reach %s: %v", addr, err)
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(tcpKeepAlive)
		env.SetUserTimeout(tcp, tcpUserTimeout)
	}
	raw = guard.Wrap(raw)
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	deadline, _ := ctx.Deadline()
	_ = raw.SetDeadline(deadline)
	conn := rpcnet.CarrierOf(network).SecureClient(raw, conf)
	if err = conn.HandshakeContext(ctx); err == nil {
		err = guard.Admit(conn)
	}
	if err == nil {
		err = greet(conn)
	}
	if err != nil {
		_ = raw.Close()
		return nil, handshakeError(addr, err)
	}
	if !stop() {
		return nil, unavailableError(ctx.Err(), "cannot reach %s: the handshake timed out", addr)
	}
	_ = raw.SetDeadline(time.Time{})
	return conn, nil
}

func (p *Peers) newHello() *wire.PeerHello {
	return &wire.PeerHello{
		Version:   wire.Version,
		ClusterId: bytes.Clone(p.cfg.ClusterID()),
		LogId:     p.cfg.LogID(),
		Cell:      p.cfg.Cell,
		Node:      p.cfg.Self,
		Level:     cmp.Or(p.cfg.level, wire.FeatureLevel),
	}
}

// isOtherCell reports whether a peer's cell has another name or, if both logs are known, another log.
func (p *Peers) isOtherCell(theirs *wire.PeerHello) bool {
	return theirs.Cell != p.cfg.Cell || len(theirs.ClusterId) > 0 && len(p.cfg.ClusterID()) > 0 && !bytes.Equal(theirs.LogId, p.cfg.LogID())
}

// checkHello returns an error if the peer has another version or cluster. Raft
// itself has no cluster id: this check keeps a mistyped address from merging
// two clusters.
func (p *Peers) checkHello(theirs *wire.PeerHello) error {
	if theirs.Version != wire.Version {
		return wire.Errorf(
			wire.Code_WRONG_VERSION,
			"the peer protocols differ: %d here, %d there; upgrade one version at a time",
			wire.Version,
			theirs.Version,
		)
	}
	if len(theirs.Node) > idBytesMax || len(theirs.ClusterId) > idBytesMax {
		return wire.Errorf(wire.Code_BAD_REQUEST, "a node or cluster id has more than %d bytes", idBytesMax)
	}
	return p.checkCluster(theirs.ClusterId)
}

// ErrReplaced is wrapped by the error of a call to a node whose cluster has the same origin as this node's, and was
// restored or recovered later.
var ErrReplaced = errors.New("the peer's cluster has replaced this node's")

// checkCluster returns an error if both cluster ids are known and differ.
func (p *Peers) checkCluster(theirs []byte) error {
	ours := p.cfg.ClusterID()
	if len(ours) == 0 || len(theirs) == 0 || bytes.Equal(ours, theirs) {
		return nil
	}
	err := wire.Errorf(
		wire.Code_WRONG_CLUSTER,
		"the two ends belong to different clusters (%x and %x); check the address and the data directory",
		ours,
		theirs,
	)
	if wire.Succeeds(theirs, ours) {
		err.Message += ". The second was restored or recovered later: stop the nodes of the cluster that you no longer want"
		return &transportError{err: err, cause: ErrReplaced}
	}
	return err
}

// exchangeHellos sends our hello and reads the peer's. The caller sets the
// deadline.
func exchangeHellos(c net.Conn, ours *wire.PeerHello) (*wire.PeerHello, error) {
	if err := sendHello(c, ours); err != nil {
		return nil, err
	}
	return readHello(c)
}

func sendHello(c net.Conn, hello *wire.PeerHello) error {
	out, err := rpcnet.AppendFrame(nil, hello, helloBytesMax)
	if err != nil {
		return err
	}
	_, err = c.Write(out)
	return err
}

func readHello(c net.Conn) (*wire.PeerHello, error) {
	body, err := rpcnet.ReadFrame(c, helloBytesMax, nil)
	if err != nil {
		return nil, err
	}
	hello := &wire.PeerHello{}
	if err := proto.Unmarshal(body, hello); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the first frame is not a hello: %v", err)
	}
	return hello, nil
}

// handshakeError classifies a handshake failure: NOT_AUTHORISED for a rejected
// certificate or protocol, UNAVAILABLE for a network failure.
func handshakeError(addr string, err error) error {
	if _, ok := errors.AsType[*wire.Error](err); ok {
		return err
	}
	if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return &transportError{cause: err, err: wire.Errorf(wire.Code_NOT_AUTHORISED,
			"%s has a certificate that belongs to another cluster or has expired: %v", addr, bad.Err)}
	}
	// The peer rejects us with a TLS alert, which crypto/tls wraps like this.
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "remote error" {
		return &transportError{cause: err, err: wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"%s refuses our certificate or protocol (%v); check that both ends belong to one cluster, have certificates that are valid and not locked out, and run the same version",
			addr,
			op.Err,
		)}
	}
	return unavailableError(err, "the handshake with %s failed: %v", addr, err)
}

// closeSocket closes the socket below TLS. Closing TLS itself may wait seconds
// for the peer to accept the closing alert.
func closeSocket(c net.Conn) {
	if t, ok := c.(rpcnet.SecureConn); ok {
		c = t.NetConn()
	}
	_ = c.Close()
}
