package rpcnet

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// blockedCheckEvery is how often a node tries a user port again that it could not reach.
const blockedCheckEvery = time.Second

// relayKeepalives is how many keepalives an idle relay connection sends within its idle timeout.
const relayKeepalives = 5

// RelayTarget says how a relay reaches another node.
type RelayTarget struct {
	Node string // its id
	// Addrs are the addresses (host:port) of its user port, which are tried in turn.
	Addrs []string
	// TLS must offer ALPNRelay and this node's certificate.
	TLS *tls.Config
	// Tunnel, if set, opens a stream to the node that does not need its user port. It returns once the node has responded.
	Tunnel func(ctx context.Context) (MuxStream, error)
	// HasLostLeader, if set, reports whether the relaying node has lost its link with the leader. It may then be isolated.
	HasLostLeader func() bool
}

// upstream is the owner's side of one relayed stream.
type upstream struct {
	stream MuxStream
	queue  *SendQueue
	conn   *PooledConn // nil for a tunnel
	// blockage is the reason for a tunnel, and otherwise nil.
	blockage *blockage
}

// blockage is a time in which a node responds through a tunnel, but not at its user port.
type blockage struct {
	// ctx ends with the blockage. Its tunnels must end then too, because nothing checks any longer that they work.
	ctx context.Context
	// isConfirmed is set by a second check. Only then is the blockage reported, because lost packets can look the same.
	// relayPaths.mu guards it.
	isConfirmed bool
}

// relayPaths opens the streams of relays. It uses a node's user port, and a tunnel while that port is blocked.
type relayPaths struct {
	pool *ConnPool
	// patience is how long a relay waits for a sign of life from a user port.
	patience      time.Duration
	queueBytesMax int // for each stream
	workers       *sync.WaitGroup
	clock         env.Clock
	log           *slog.Logger

	mu      sync.Mutex
	blocked map[string]*blockage // by the node's id
}

// open returns a stream to a node. The caller must call release.
func (p *relayPaths) open(ctx context.Context, to RelayTarget) (upstream, error) {
	if b := p.blockageOf(to.Node); b != nil && to.Tunnel != nil {
		return p.openTunnel(ctx, to, b)
	}
	up, portErr := p.openAtUserPort(ctx, to, p.patience)
	if to.Tunnel == nil || ctx.Err() != nil || wire.CodeOf(portErr) != wire.Code_UNAVAILABLE {
		return up, portErr
	}
	if !respondsInTunnel(ctx, to) {
		return upstream{}, portErr
	}
	if up, err := p.openAtUserPort(ctx, to, p.afterStall()); err == nil {
		return up, nil
	}
	return p.openTunnel(ctx, to, p.markBlocked(to, portErr))
}

// afterStall returns how long a relay still waits for the user port of a node that has responded in a tunnel. A node that
// has only stalled responds on both paths at about the same time.
func (p *relayPaths) afterStall() time.Duration { return p.patience / 4 }

func (p *relayPaths) openTunnel(ctx context.Context, to RelayTarget, b *blockage) (upstream, error) {
	stream, err := to.Tunnel(ctx)
	if err != nil {
		return upstream{}, err
	}
	queue := &SendQueue{qs: stream, writer: &connWriter{workers: p.workers}, limit: p.queueBytesMax, workers: p.workers}
	return upstream{stream: stream, queue: queue, blockage: b}, nil
}

// openAtUserPort waits for each address for patience. A slower dial goes on, and serves a later stream.
func (p *relayPaths) openAtUserPort(ctx context.Context, to RelayTarget, patience time.Duration) (up upstream, err error) {
	err = wire.Errorf(wire.Code_UNAVAILABLE, "its address is not known")
	for _, addr := range to.Addrs {
		dialing, cancel := context.WithTimeout(ctx, patience)
		up.stream, up.conn, err = p.pool.Open(dialing, addr, to.TLS)
		cancel()
		if err == nil {
			up.queue = up.conn.NewSendQueue(up.stream, p.queueBytesMax)
			break
		}
	}
	return up, err
}

func (p *relayPaths) release(up upstream) {
	if up.conn != nil {
		p.pool.Release(up.conn)
	}
}

// ackWatch records that the other end of a relay connection owes an acknowledgement.
type ackWatch struct {
	idle sync.Once // starts relayPaths.watchIdle

	mu      sync.Mutex
	mark    AckMark       // from before the oldest frame that may be unacknowledged
	sentAt  time.Duration // of that frame
	running bool          // a goroutine runs relayPaths.watch
}

// expectAck is called before a frame is sent to up. If the node's user port is closed meanwhile, its QUIC connections
// would seem to work until their idle timeout, and clients that get pushes would notice nothing.
func (p *relayPaths) expectAck(up upstream, to RelayTarget) {
	if up.conn == nil || to.Tunnel == nil {
		return
	}
	w := &up.conn.acks
	w.idle.Do(func() { p.workers.Go(func() { p.watchIdle(up.conn, to) }) })
	mark := up.conn.AckMark()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.running || mark != w.mark {
		w.mark = mark
		w.sentAt = p.clock.Now()
	}
	if !w.running {
		w.running = true
		p.workers.Go(func() { p.watch(up.conn, to) })
	}
}

// watchIdle expects an acknowledgement whenever a connection has been silent for so long that QUIC has sent a keepalive.
// Clients that only wait send no frame that would show a closed port.
func (p *relayPaths) watchIdle(conn *PooledConn, to RelayTarget) {
	var before uint64
	for env.Sleep(conn.qc.Context(), p.clock, p.pool.cfg.QUIC.KeepAlivePeriod*5/4) == nil {
		packets := conn.Stats().PacketsReceived
		if packets == before {
			p.expectAck(upstream{conn: conn}, to)
		}
		before = packets
	}
}

// watch closes a connection whose frames stay unacknowledged although its node responds in a tunnel. A node that only stalls
// responds on neither path, and keeps its relayed clients, unless this node has lost the leader too: its clients must then try
// another relay (P11). watch returns when no acknowledgement is missing.
func (p *relayPaths) watch(conn *PooledConn, to RelayTarget) {
	ctx := conn.qc.Context()
	for mark, sentAt, owed := conn.owedAck(); owed; mark, sentAt, owed = conn.owedAck() {
		if env.Sleep(ctx, p.clock, sentAt+max(p.patience, dialRTTs*mark.smoothed)-p.clock.Now()) != nil {
			return
		}
		if conn.AckMark() != mark {
			continue
		}
		responds := respondsInTunnel(ctx, to)
		if env.Sleep(ctx, p.clock, p.afterStall()) != nil {
			return
		}
		if responds && conn.AckMark() == mark {
			p.markBlocked(to, errors.New("an open connection acknowledges nothing"))
			_ = conn.qc.CloseWithError(0, "")
			return
		}
		if conn.AckMark() == mark && to.HasLostLeader != nil && to.HasLostLeader() {
			_ = conn.qc.CloseWithError(0, "")
			return
		}
	}
}

// owedAck returns the fields of the connection's ackWatch. If nothing is owed, the caller must end its watch.
func (pc *PooledConn) owedAck() (mark AckMark, sentAt time.Duration, owed bool) {
	w := &pc.acks
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = pc.AckMark() == w.mark
	return w.mark, w.sentAt, w.running
}

// blockageOf returns nil unless a node's user port is blocked.
func (p *relayPaths) blockageOf(node string) *blockage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.blocked[node]
}

// markBlocked sends the further streams to a node through tunnels, for as long as isStillBlocked reports true.
func (p *relayPaths) markBlocked(to RelayTarget, why error) *blockage {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.blocked[to.Node]; b != nil || p.pool.Context().Err() != nil {
		return b
	}
	ctx, end := context.WithCancel(p.pool.Context())
	p.blocked[to.Node] = &blockage{ctx: ctx}
	p.workers.Go(func() {
		defer end()
		for env.Sleep(ctx, p.clock, blockedCheckEvery) == nil && p.isStillBlocked(ctx, to) {
			p.confirmBlocked(to.Node, why)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.blocked, to.Node)
	})
	return p.blocked[to.Node]
}

func (p *relayPaths) confirmBlocked(node string, why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.blocked[node].isConfirmed {
		p.log.Warn("another node's user port does not respond: relays go through its management port", "other", node, "err", why)
	}
	p.blocked[node].isConfirmed = true
}

// isStillBlocked reports whether a node's user port does not respond, although the node runs.
func (p *relayPaths) isStillBlocked(ctx context.Context, to RelayTarget) bool {
	if up, err := p.openAtUserPort(ctx, to, p.patience); err == nil {
		cancelStream(up.stream)
		p.release(up)
		return false
	}
	return respondsInTunnel(ctx, to)
}

func respondsInTunnel(ctx context.Context, to RelayTarget) bool {
	stream, err := to.Tunnel(ctx)
	if err != nil {
		return false
	}
	cancelStream(stream)
	return true
}

// BlockedNodes returns the ids of the nodes whose user ports this node cannot reach although they run, sorted.
func (s *Server) BlockedNodes() (ids []string) {
	s.relays.mu.Lock()
	defer s.relays.mu.Unlock()
	for id, b := range s.relays.blocked {
		if b.isConfirmed {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// ServeTunnel serves a stream that the node with the name from relays through a tunnel, and returns when the stream has
// ended. The caller must have verified that node's certificate. mc stands for the tunnel, and has the protocol ALPNRelay.
func (s *Server) ServeTunnel(mc MuxConn, stream MuxStream, from string) {
	s.serveGateway(mc, s.cfg.Budget.AddExempt(), func(c *serverConn) {
		c.secured.Store(&security{alpn: ALPNRelay, version: tls.VersionTLS13, identity: RelayRole + " " + from})
		s.addConn(c)
		defer s.removeConn(c)
		defer context.AfterFunc(s.ctx, func() { closeConn(mc) })()
		s.serveStream(s.addStream(c, stream, &s.shared))
	})
}
