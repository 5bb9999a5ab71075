package rpcnet

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// connIdleDefault is how long an unused connection stays open for the next
	// session.
	connIdleDefault = 10 * time.Second
	// connsPerAddrMax bounds the connections that a pool opens to one node when
	// each is full of streams.
	connsPerAddrMax = 64
	// dialDoublingsMax bounds how often the dial timeout for an address doubles
	// while dials time out. When many clients connect at once handshakes are
	// slow, and an abandoned handshake is wasted work.
	dialDoublingsMax = 3
	// dialRTTs is the minimum dial timeout, in recent round trips.
	dialRTTs = 4
	// URLDialFactor is how many times as long as QUIC's handshake a step in the dial of a URL may take: a proxy adds round
	// trips, and TCP repeats a lost first packet only after a second.
	URLDialFactor = 4
)

// ConnPool shares dialled connections: many streams on each, a further
// connection only when they are full. A client has a pool for its sessions, a
// server for the streams that it relays.
type ConnPool struct {
	cfg    PoolConfig
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex
	closed bool
	conns  map[string][]*PooledConn
	dials  map[string]*dialing
	names  map[string]*nameLookup
	turns  map[string]int // for each host name, the index of the address to dial next
	stats  PoolStats
	slow   map[string]int  // by address: consecutive dials that timed out
	failed map[string]bool // the addresses at which a dial or a connection has ever failed
}

// Dialer is the subset of Muxer that a pool uses.
type Dialer interface {
	Dial(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error)
	DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error)
}

// PoolConfig configures a ConnPool.
type PoolConfig struct {
	Transport   Dialer
	resolve     func(ctx context.Context, addr string) ([]net.Addr, error) // nil: resolveUDP
	Clock       env.Clock
	QUIC        *quic.Config
	StormQUIC   *quic.Config // for reconnect storms; nil: use QUIC
	DialTimeout time.Duration
	Workers     *sync.WaitGroup // tracks the connections' writer goroutines
	// Redialer, if set, returns the replacement of Transport for an address at
	// which a dial or a connection has failed.
	Redialer func(addr string) Dialer
	// DialURL, if set, connects to the addresses that are URLs.
	DialURL func(ctx context.Context, url string) (MuxConn, error)

	// OnConn, if set, runs on the pool's goroutines for each new connection, with
	// the options of its dial.
	OnConn func(ctx context.Context, addr string, f DialOptions)
}

// DialOptions apply if opening a stream needs a new connection.
type DialOptions struct {
	Early []byte        // a first frame that may travel in 0-RTT
	Storm time.Duration // the reconnect window of a storm; 0: no storm
	Hello bool          // the connection is opened to send a Hello frame
}

// Stats returns QUIC's counters and round-trip estimates for the connection.
func (pc *PooledConn) Stats() quic.ConnectionStats { return pc.qc.ConnectionStats() }

// AckMark is a value that changes when the other end of a connection acknowledges a packet. That shows that the connection
// works in both directions. Received packets do not: a node behind a closed port still sends.
//
// quic-go does not count acknowledgements, but each gives it a new sample of the round trip, in nanoseconds. Over TCP
// they cannot be seen, so whatever arrives counts: a sender soon stops without them.
type AckMark struct {
	latest, smoothed, deviation time.Duration
	received                    uint64
}

// pinger is a MuxConn over TCP.
type pinger interface{ Ping() bool }

// AckMark returns the connection's present AckMark.
func (pc *PooledConn) AckMark() AckMark {
	s := pc.Stats()
	if _, ok := pc.qc.(pinger); ok {
		return AckMark{received: s.PacketsReceived}
	}
	return AckMark{latest: s.LatestRTT, smoothed: s.SmoothedRTT, deviation: s.MeanDeviation}
}

// Ping makes the other end of a connection over TCP change the AckMark. Over QUIC any frame does so, and Ping does nothing.
func (pc *PooledConn) Ping() {
	if p, ok := pc.qc.(pinger); ok {
		p.Ping()
	}
}

// NewSendQueue returns a queue that writes to qs, a stream of this connection.
// The stream is reset if more than limit bytes wait for the peer to read.
func (pc *PooledConn) NewSendQueue(qs MuxStream, limit int) *SendQueue {
	return &SendQueue{qs: qs, writer: &pc.writer, limit: limit, workers: pc.writer.workers}
}

// PooledConn is one connection of a pool. The pool's mutex guards it.
type PooledConn struct {
	qc      MuxConn
	writer  connWriter
	addr    string
	streams int
	retired bool // no further streams: the node stopped responding
	full    int  // the node's limit on this connection's streams; 0 until it has refused a stream
	reaper  env.Timer
	acks    ackWatch // only relays use it; it has its own mutex
}

// dialing is a dial in progress that several callers may wait for.
type dialing struct {
	done chan struct{}
	err  error // result of the dial; valid once done is closed
	// For the caller that began the dial: its options, which may hold a frame for
	// 0-RTT; whether that caller has given up (guarded by the pool's mutex); and,
	// after done, the stream on which the node received the frame.
	DialOptions
	left bool
	qs   MuxStream
	pc   *PooledConn
}

// NewConnPool returns an empty pool. Close releases it.
func NewConnPool(cfg PoolConfig) *ConnPool {
	if cfg.resolve == nil {
		cfg.resolve = resolveUDP
	}
	p := &ConnPool{
		cfg:    cfg,
		conns:  map[string][]*PooledConn{},
		dials:  map[string]*dialing{},
		names:  map[string]*nameLookup{},
		slow:   map[string]int{},
		turns:  map[string]int{},
		failed: map[string]bool{},
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Open opens a stream to addr, dialling if it must. Call Release
// for each stream. Errors are *wire.Error: UNAVAILABLE, NOT_AUTHORISED, or the
// error that the node closed the connection with.
func (p *ConnPool) Open(ctx context.Context, addr string, conf *tls.Config) (MuxStream, *PooledConn, error) {
	qs, pc, _, err := p.OpenWith(ctx, addr, conf, DialOptions{})
	return qs, pc, err
}

// OpenWith is Open with dial options. sent reports that the node accepted the
// early frame in 0-RTT; otherwise the caller must still send it.
func (p *ConnPool) OpenWith(
	ctx context.Context,
	addr string,
	conf *tls.Config,
	f DialOptions,
) (qs MuxStream, pc *PooledConn, sent bool, err error) {
	for {
		p.mu.Lock()
		if p.closed {
			p.mu.Unlock()
			return nil, nil, false, wire.Errorf(wire.Code_SHUTTING_DOWN, "this end is closing")
		}
		if qs, pc := p.openLocked(addr); qs != nil {
			if f.Early != nil {
				p.stats.WarmReused++
			}
			p.mu.Unlock()
			return qs, pc, false, nil
		}
		d := p.dials[addr]
		mine := d == nil
		if mine {
			if len(p.conns[addr]) >= connsPerAddrMax {
				p.mu.Unlock()
				return nil, nil, false, wire.Errorf(
					wire.Code_TOO_MANY,
					"all %d connections to %s are full of streams",
					connsPerAddrMax,
					addr,
				)
			}
			d = &dialing{done: make(chan struct{}), DialOptions: f}
			p.dials[addr] = d
			p.wg.Go(func() { p.dial(addr, conf, d) })
		}
		p.mu.Unlock()
		select {
		case <-d.done:
		case <-ctx.Done():
			if mine {
				p.abandonDial(d)
			}
			return nil, nil, false, wire.Errorf(wire.Code_UNAVAILABLE, "gave up connecting to %s", addr)
		}
		switch {
		case d.err != nil:
			return nil, nil, false, d.err
		case mine && d.qs != nil:
			return d.qs, d.pc, true, nil
		case mine:
			f.Early = nil // this connection was counted when it was made
		}
	}
}

// HasConnTo reports whether there is a connection to addr.
func (p *ConnPool) HasConnTo(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.conns[addr], func(pc *PooledConn) bool { return !pc.retired && pc.qc.Context().Err() == nil })
}

// abandonDial is called when the caller that began a dial gives up. It resets the
// dial's 0-RTT stream, now or when the dial completes.
func (p *ConnPool) abandonDial(d *dialing) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d.left = true
	if d.qs != nil {
		cancelStream(d.qs)
		d.pc.streams--
		p.closeWhenIdle(d.pc)
	}
}

func cancelStream(qs MuxStream) {
	qs.CancelRead(quic.StreamErrorCode(wire.Code_CANCELLED))
	qs.CancelWrite(quic.StreamErrorCode(wire.Code_CANCELLED))
}

// openLocked opens a stream on a live connection that has space.
func (p *ConnPool) openLocked(addr string) (MuxStream, *PooledConn) {
	alive := p.conns[addr][:0]
	for _, pc := range p.conns[addr] {
		if pc.qc.Context().Err() == nil {
			alive = append(alive, pc)
		}
	}
	if len(alive) < len(p.conns[addr]) {
		p.failed[addr] = true
	}
	clear(p.conns[addr][len(alive):])
	p.conns[addr] = alive
	for _, pc := range alive {
		if pc.retired || pc.full > 0 && pc.streams >= pc.full {
			continue
		}
		qs, err := pc.qc.OpenStream()
		if err != nil {
			continue // full, or just lost
		}
		pc.streams++
		if pc.reaper != nil {
			pc.reaper.Stop()
			pc.reaper = nil
		}
		return qs, pc
	}
	return nil, nil
}

// dial makes one connection for all callers that wait for d.
func (p *ConnPool) dial(addr string, conf *tls.Config, d *dialing) {
	qc, qs, err := p.connect(addr, conf, d.DialOptions)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.dials, addr)
	defer close(d.done)
	if err != nil {
		p.stats.Failed++
		p.turns[addr]++
		if wire.CodeOf(err) == wire.Code_OVERLOADED {
			p.stats.Refused++
		} else {
			p.failed[addr] = true
		}
		d.err = err
		return
	}
	if p.closed {
		_ = qc.CloseWithError(0, "")
		d.err = wire.Errorf(wire.Code_SHUTTING_DOWN, "this end is closing")
		return
	}
	delete(p.slow, addr)
	pc := &PooledConn{qc: qc, addr: addr, writer: connWriter{workers: p.cfg.Workers}}
	p.conns[addr] = append(p.conns[addr], pc)
	switch {
	case qs != nil && d.left:
		cancelStream(qs)
	case qs != nil:
		pc.streams++
		d.qs, d.pc = qs, pc
	}
	p.closeWhenIdle(pc)
	if p.cfg.OnConn != nil {
		p.wg.Go(func() { p.cfg.OnConn(p.ctx, addr, d.DialOptions) })
	}
}

// IsURL reports whether addr names a web port, or a proxy before one, rather than the host:port of a user port.
func IsURL(addr string) bool { return strings.Contains(addr, "://") }

// connectToURL gives the connection, TLS and the upgrade a timeout each, so that a distant server is reached in the first
// attempt, and a silent one is still given up early.
func (p *ConnPool) connectToURL(url string) (MuxConn, error) {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	limit := URLDialFactor * p.DialTimeout(url, false)
	var steps atomic.Int32
	beginStep := func() {
		step := steps.Add(1)
		p.cfg.Clock.AfterFunc(limit, func() {
			if steps.Load() == step {
				cancel()
			}
		})
	}
	beginStep()
	trace := &httptrace.ClientTrace{TLSHandshakeStart: beginStep, WroteHeaders: beginStep}
	conn, err := p.cfg.DialURL(httptrace.WithClientTrace(ctx, trace), url)
	if err != nil {
		return nil, p.dialErr(url, err, limit)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Full++
	return conn, nil
}

func (p *ConnPool) connect(addr string, conf *tls.Config, f DialOptions) (MuxConn, MuxStream, error) {
	if IsURL(addr) && p.cfg.DialURL != nil {
		conn, err := p.connectToURL(addr)
		return conn, nil, err
	}
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	limit := p.DialTimeout(addr, f.Storm > 0)
	if f.Hello && limit > p.cfg.DialTimeout { // the line may be slow, and no call waits
		limit = max(limit, p.cfg.DialTimeout<<dialDoublingsMax)
	}
	to, err := p.resolve(ctx, addr, limit)
	if err != nil {
		return nil, nil, wire.Errorf(wire.Code_UNAVAILABLE, "cannot resolve %s: %v", addr, err)
	}
	t := p.cfg.Clock.AfterFunc(limit, cancel)
	defer t.Stop()
	conf, tickets := withDialTickets(conf)
	var qc MuxConn
	var qs MuxStream
	if f.Early != nil {
		qc, qs, err = p.connectWith0RTT(ctx, p.dialer(addr), to, conf, f.Early)
	} else {
		qc, err = p.dialer(addr).Dial(ctx, to, conf, p.quicConfig(f.Storm > 0))
	}
	if err != nil {
		tickets.handleFailedDial(err)
		return nil, nil, p.dialErr(addr, err, limit)
	}
	if f.Early == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.stats.Full++
	}
	return qc, qs, nil
}

// dialer returns the Dialer for the next connection to addr.
func (p *ConnPool) dialer(addr string) Dialer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cfg.Redialer != nil && p.failed[addr] {
		return p.cfg.Redialer(addr)
	}
	return p.cfg.Transport
}

// quicConfig returns the QUIC configuration for a dial.
func (p *ConnPool) quicConfig(storm bool) *quic.Config {
	if storm && p.cfg.StormQUIC != nil {
		return p.cfg.StormQUIC
	}
	return p.cfg.QUIC
}

// DialTimeout returns the current timeout for a dial to addr. In a reconnect
// storm a dial ends only when packets stop arriving (HandshakeIdleTimeout): an
// overloaded node refuses explicitly, and abandoning a slow dial would only
// repeat the work.
func (p *ConnPool) DialTimeout(addr string, storm bool) time.Duration {
	if storm {
		return 2 * p.quicConfig(true).HandshakeIdleTimeout
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	limit, most := p.cfg.DialTimeout<<min(p.slow[addr], dialDoublingsMax), p.cfg.DialTimeout<<dialDoublingsMax
	for _, pcs := range p.conns {
		for _, pc := range pcs { // assume a similar round trip to all nodes
			limit = max(limit, min(most, dialRTTs*pc.qc.ConnectionStats().SmoothedRTT))
		}
	}
	return limit
}

func (p *ConnPool) dialErr(addr string, err error, limit time.Duration) error {
	if errors.Is(err, context.Canceled) {
		p.mu.Lock()
		p.slow[addr]++
		p.mu.Unlock()
		return wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer within %v", addr, limit)
	}
	return StreamError(err)
}

// Release returns a stream to the pool. An unused connection closes after a
// while.
func (p *ConnPool) Release(pc *PooledConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pc.streams--
	p.closeWhenIdle(pc)
}

// MarkFull records that the node refused a stream, and limits the connection to
// its other streams.
func (p *ConnPool) MarkFull(pc *PooledConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := pc.streams
	if pc.full > 0 {
		n = min(n, pc.full) // pc.streams may still count other refused streams
	}
	pc.full = max(1, n-1)
}

// Retire takes an unresponsive connection out of use; the next stream to its
// node dials again. Streams that it still carries continue.
func (p *ConnPool) Retire(pc *PooledConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pc.retired, p.failed[pc.addr] = true, true
	p.closeWhenIdle(pc)
}

// closeWhenIdle closes an unused connection after connIdleDefault. p.mu is held.
func (p *ConnPool) closeWhenIdle(pc *PooledConn) {
	if pc.streams > 0 || pc.reaper != nil || p.closed {
		return
	}
	pc.full = 0
	pc.reaper = p.cfg.Clock.AfterFunc(connIdleDefault, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if pc.reaper == nil || pc.streams > 0 || p.closed {
			return
		}
		kept := p.conns[pc.addr][:0]
		for _, other := range p.conns[pc.addr] {
			if other != pc {
				kept = append(kept, other)
			}
		}
		clear(p.conns[pc.addr][len(kept):])
		p.conns[pc.addr] = kept
		if len(kept) == 0 {
			delete(p.conns, pc.addr)
		}
		if pc.qc.Context().Err() != nil {
			p.failed[pc.addr] = true
		}
		_ = pc.qc.CloseWithError(0, "")
	})
}

// Close closes every connection and waits for the pool's goroutines.
func (p *ConnPool) Close() {
	p.mu.Lock()
	p.closed = true
	var all []*PooledConn
	for _, pcs := range p.conns {
		for _, pc := range pcs {
			if pc.reaper != nil {
				pc.reaper.Stop()
			}
			all = append(all, pc)
		}
	}
	p.conns = map[string][]*PooledConn{}
	p.mu.Unlock()
	p.cancel()
	for _, pc := range all {
		_ = pc.qc.CloseWithError(0, "")
	}
	p.wg.Wait()
}

// Context returns a context that ends when the pool is closed.
func (p *ConnPool) Context() context.Context { return p.ctx }

// Stats counts the pool's connections since its creation.
func (p *ConnPool) Stats() PoolStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}
