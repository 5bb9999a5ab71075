package rpcnet

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Server serves the user port of one node. It accepts QUIC connections from
// clients and from relaying nodes, responds to hellos, and passes each session
// stream to ServerConfig.Serve. It has no session logic.
type Server struct {
	cfg      ServerConfig
	log      *slog.Logger
	tr       Muxer
	listener MuxListener
	relays   *relayPaths

	// ctx ends when the server stops waiting for its streams.
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup // every goroutine of the server
	shared  sharedWriter   // flushes the streams of gateways

	handshakes atomic.Int64
	throttled  atomic.Int64 // untrusted connections that are being delayed; see throttle.go
	counts     serverCounts

	mu            sync.Mutex
	closing       bool
	nextConnID    uint64
	addresses     map[string]int // connections by IP
	connCount     int
	handshakeRate handshakeRate
	refusalRate   tokenBucket
	slots         connlimit.HandshakeSlots
	streams       map[*Stream]struct{}
	conns         map[uint64]*serverConn
	connsByLevel  [attachedMembers + 1]int // number of conns by attachLevel
	idle          chan struct{}            // closed when closing and no stream is left
	closeOnce     sync.Once
	closeErr      error
}

// NewServer starts to listen. The caller then runs Serve.
func NewServer(cfg ServerConfig) (*Server, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, log: cfg.Log,
		addresses: map[string]int{}, streams: map[*Stream]struct{}{}, conns: map[uint64]*serverConn{},
		idle: make(chan struct{}), slots: connlimit.HandshakeSlots{Max: cfg.HandshakesWaitingMax},
	}
	s.handshakeRate.bucket.perSecond = float64(cfg.HandshakesPerSecondMax)
	s.refusalRate.perSecond = refusalsPerSecondMax
	s.shared.workers = &s.workers
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.tr = CarrierOf(cfg.Network).Muxer(cfg.Packet, MuxerOptions{
		ConnContext:         s.admitBeforeHandshake,
		VerifySourceAddress: s.needsVerifiedAddress,
		TokenKey:            cfg.TokenKey, ResetKey: cfg.ResetKey,
	})
	s.listener, err = s.tr.Listen(cfg.TLS, quicServerConfig(cfg))
	if err != nil {
		s.cancel()
		return nil, fmt.Errorf("rpcnet: cannot listen on %s: %w", cfg.Packet.LocalAddr(), err)
	}
	relayQUIC := QUICClientConfig(cfg.IdleTimeout)
	relayQUIC.KeepAlivePeriod = cfg.IdleTimeout / relayKeepalives
	pool := NewConnPool(PoolConfig{
		Transport: s.tr, Clock: cfg.Clock, DialTimeout: cfg.RelayDialTimeout,
		QUIC: relayQUIC, Workers: &s.workers,
	})
	s.relays = &relayPaths{
		pool: pool, patience: cfg.RelayDialTimeout, queueBytesMax: cfg.QueueBytesMax, workers: &s.workers, clock: cfg.Clock, log: cfg.Log,
		blocked: map[string]*blockage{},
	}
	return s, nil
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() net.Addr { return s.cfg.Packet.LocalAddr() }

// Serve accepts connections until Close. It calls Accept on many goroutines, because quic-go
// queues only a few finished handshakes.
func (s *Server) Serve() error {
	failed := make(chan error, acceptors)
	for range acceptors {
		go func() { failed <- s.acceptLoop() }()
	}
	var first error
	for range acceptors {
		err := <-failed
		if first == nil {
			first = err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return nil
	}
	return fmt.Errorf("rpcnet: accepting on %s: %w", s.Addr(), first)
}

func (s *Server) acceptLoop() error {
	for {
		qc, err := s.listener.Accept(s.ctx)
		if err != nil {
			return err
		}
		if !s.startConn(qc) {
			closeConn(qc)
		}
	}
}

// startConn serves a connection on a new goroutine, which Close waits for. It
// reports false if the server is closing.
func (s *Server) startConn(qc MuxConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.releaseHandshakeSlot(handshakeOf(qc))
	if s.closing {
		return false
	}
	s.workers.Go(func() { s.serveConn(qc) })
	return true
}

// ConnCount returns the number of open connections, including unfinished
// handshakes.
func (s *Server) ConnCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connCount
}

// serveConn serves one connection. Streams are accepted before the handshake is
// complete only if the client resumes with 0-RTT; see zerortt.go.
func (s *Server) serveConn(qc MuxConn) {
	var holding *connlimit.Holding
	if h := handshakeOf(qc); h != nil {
		holding = h.holding
		defer context.AfterFunc(h.evicted, func() { shedConn(qc) })()
	}
	if qc.ConnectionState().Used0RTT {
		// This may be a replay, so it counts as a pending handshake until the
		// handshake ends.
		s.workers.Go(func() { s.awaitHandshake(qc) })
	} else if !s.awaitHandshake(qc) {
		return
	}
	c := s.newConn(qc, holding)
	if c.relayed {
		if !s.authorizeRelayOrClose(qc, qc.ConnectionState().TLS) {
			return
		}
		holding.Exempt()
		c.endLoginWait()
	} else if conn, ok := qc.(quicConn); ok {
		c.unsent = &unsentBytes{conn: conn}
		c.unread = handshakeOf(qc).unread
		s.workers.Go(func() { countReceived(c.untilLogin, conn, holding) })
	}
	s.serveStreams(c, &c.writer)
}

// serveStreams serves the streams of a connection until it ends.
func (s *Server) serveStreams(c *serverConn, w writer) {
	s.addConn(c)
	defer s.removeConn(c)
	defer closeConn(c.qc) // a no-op if the connection is already closed
	if !c.relayed {
		s.serveUntilLogin(c, w)
	}
	for c.qc.Context().Err() == nil {
		qs, err := c.qc.AcceptStream(s.ctx)
		if err != nil {
			return
		}
		if st := s.addStream(c, qs, w); st != nil {
			s.workers.Go(func() { s.serveStream(st) })
		}
		s.delayAfterRefusals(c)
	}
}

// serveUntilLogin serves the streams that a connection opens before its first login. It closes a connection that takes longer
// than LoginTimeout.
func (s *Server) serveUntilLogin(c *serverConn, w writer) {
	defer context.AfterFunc(s.ctx, c.endLoginWait)()
	deadline := s.cfg.Clock.AfterFunc(LoginTimeout, func() {
		if !c.trusted.Load() {
			_ = c.qc.CloseWithError(quic.ApplicationErrorCode(wire.Code_DEADLINE_EXCEEDED), "no client of this connection has logged in")
		}
	})
	defer deadline.Stop()
	l := newLobby(c.holding)
	s.workers.Go(func() { l.acceptStreams(c.untilLogin, c.qc) })
	for qs := l.next(); qs != nil && c.qc.Context().Err() == nil; qs = l.next() {
		if st := s.addStream(c, qs, w); st != nil {
			s.workers.Go(func() {
				defer l.leave()
				s.serveStream(st)
			})
		}
		s.delayAfterRefusals(c)
	}
}

// CloseConns closes all inbound connections with UNAVAILABLE. Their clients connect again.
func (s *Server) CloseConns(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		s.workers.Go(func() { _ = c.qc.CloseWithError(quic.ApplicationErrorCode(wire.Code_UNAVAILABLE), reason) })
	}
}

// closeConn closes a connection with SHUTTING_DOWN.
func closeConn(mc MuxConn) {
	_ = mc.CloseWithError(quic.ApplicationErrorCode(wire.Code_SHUTTING_DOWN), "shutting down")
}

// addStream wraps a connection's stream in a Stream and registers it. If the budget has no space for the stream, it closes the
// connection and returns nil. That cannot happen to a relay.
func (s *Server) addStream(c *serverConn, qs MuxStream, w writer) *Stream {
	st, ok := newStream(s, c, c.unread.track(qs), w)
	if !ok {
		shedConn(c.qc)
		return nil
	}
	s.mu.Lock()
	closing := s.closing
	s.streams[st] = struct{}{}
	s.mu.Unlock()
	if closing {
		st.Bye(wire.Code_SHUTTING_DOWN, "the node is shutting down; try another node")
	}
	return st
}

// authorizeRelayOrClose reports whether a relay connection has a node's certificate, and
// closes it otherwise.
func (s *Server) authorizeRelayOrClose(qc MuxConn, cs tls.ConnectionState) bool {
	select {
	case <-qc.HandshakeComplete(): // before that the certificate is not verified
		role, name := s.cfg.Identify(cs)
		if role == RelayRole {
			return true
		}
		s.log.Warn("a connection that may not relay was refused", "remote", qc.RemoteAddr().String(), "role", role, "name", name)
	default:
	}
	_ = qc.CloseWithError(quic.ApplicationErrorCode(wire.Code_NOT_AUTHORISED), "only a node's certificate may relay")
	return false
}

// serveStream reads a stream's first frame, and dispatches on its kind.
func (s *Server) serveStream(st *Stream) {
	defer s.removeStream(st)
	defer st.lingerUntilClientCloses()
	t := s.cfg.Clock.AfterFunc(s.cfg.FirstFrameTimeout, func() {
		st.Bye(wire.Code_DEADLINE_EXCEEDED, "the stream's first frame did not arrive in time")
	})
	f, err := st.Recv()
	if err == nil && !isAllowedIn0RTT(f) {
		err = st.AwaitHandshake()
	}
	t.Stop()
	if err != nil {
		return
	}
	switch k := f.Kind.(type) {
	case *wire.ClientFrame_Hello:
		if s.acceptPeerOrEndStream(st, k.Hello.GetVersion(), k.Hello.GetClusterId(), wire.Code_WRONG_CLUSTER) {
			_ = st.out.Send(helloFrame(s.cfg.Hello()), true)
		}
	case *wire.ClientFrame_Open:
		st.listens = k.Open.GetListen()
		if s.acceptPeerOrEndStream(st, k.Open.GetVersion(), k.Open.GetClusterId(), wire.Code_WRONG_CLUSTER) &&
			s.addSession(st, k.Open.GetSession(), false) {
			s.cfg.Serve(st, f)
		}
	case *wire.ClientFrame_Attach:
		st.listens = k.Attach.GetListen()
		foreign, isWarm := wire.Code_WRONG_CLUSTER, len(k.Attach.GetToken()) > 0
		if isWarm {
			foreign = wire.Code_TOKEN_WRONG_CLUSTER
		}
		if s.acceptPeerOrEndStream(st, k.Attach.GetVersion(), k.Attach.GetClusterId(), foreign) &&
			s.addSession(st, k.Attach.GetSession(), isWarm) {
			s.cfg.Serve(st, f)
		}
	default:
		st.Bye(wire.Code_BAD_REQUEST, "a stream begins with hello, open or attach")
	}
}

// helloFrame returns the response to a hello. If it would exceed HelloBytesMax,
// it lists only a random subset of the nodes.
func helloFrame(ok *wire.HelloOK) *wire.ServerFrame {
	f := &wire.ServerFrame{Kind: &wire.ServerFrame_Hello{Hello: ok}}
	for size := proto.Size(f); size > HelloBytesMax && len(ok.Nodes) > 0; size = proto.Size(f) {
		rand.Shuffle(len(ok.Nodes), func(i, j int) { ok.Nodes[i], ok.Nodes[j] = ok.Nodes[j], ok.Nodes[i] })
		ok.Nodes = ok.Nodes[:len(ok.Nodes)*HelloBytesMax/size*9/10]
	}
	return f
}

// acceptPeerOrEndStream ends the stream and reports false if the client has another
// protocol version or cluster id. foreign is the error code for another
// cluster.
func (s *Server) acceptPeerOrEndStream(st *Stream, version uint32, cluster []byte, foreign wire.Code) bool {
	if version != wire.Version {
		st.Bye(
			wire.Code_WRONG_VERSION,
			fmt.Sprintf(
				"this node uses protocol version %d, the client %d; use a client library of the cluster's release",
				wire.Version,
				version,
			),
		)
		return false
	}
	if own := s.cfg.ClusterID(); len(cluster) > 0 && len(own) > 0 && !bytes.Equal(own, cluster) {
		st.ByeFrame(
			&wire.Bye{
				Code:      foreign,
				Message:   "this node belongs to another cluster, or to one restored from a backup: check the address, or resume the session",
				ClusterId: own,
			},
		)
		return false
	}
	return true
}

func (s *Server) removeStream(st *Stream) {
	st.releaseHolding()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streams, st)
	delete(st.conn.sessions, st)
	if s.closing && len(s.streams) == 0 {
		select {
		case <-s.idle:
		default:
			close(s.idle)
		}
	}
}

// Close ends every stream with SHUTTING_DOWN and waits until each client has
// acknowledged that, or ctx ends. Meanwhile it refuses new connections. Then it
// closes all connections and the packet socket, and waits for every goroutine.
// The order matters: closing a connection discards unsent data. Close may be
// called repeatedly.
func (s *Server) Close(ctx context.Context) error {
	s.closeOnce.Do(func() { s.closeErr = s.close(ctx) })
	return s.closeErr
}

func (s *Server) close(ctx context.Context) error {
	s.mu.Lock()
	s.closing = true
	streams := make([]*Stream, 0, len(s.streams))
	for st := range s.streams {
		streams = append(streams, st)
	}
	if len(streams) == 0 {
		close(s.idle)
	}
	s.mu.Unlock()

	// The listener stays open, so that admitBeforeHandshake can refuse new connections. A
	// closed listener would not respond to them.
	for _, st := range streams {
		st.Bye(wire.Code_SHUTTING_DOWN, "the node is shutting down; try another node")
	}
	select {
	case <-s.idle:
	case <-ctx.Done():
	}
	s.cancel() // every serveConn closes its connection
	s.relays.pool.Close()
	s.workers.Wait()
	_ = s.listener.Close()
	return errors.Join(s.tr.Close(), s.cfg.Packet.Close())
}
