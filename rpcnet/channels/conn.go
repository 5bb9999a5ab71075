package channels

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Config configures one end of a connection.
type Config struct {
	Clock   env.Clock
	Workers *sync.WaitGroup // counts the connection's goroutines
	// Remote and TLS describe the other end.
	Remote net.Addr
	TLS    tls.ConnectionState
	// ChannelsMax bounds the channels, including those that are still ending. Both ends must have the same value.
	ChannelsMax int
	// SilenceMax is the period in which the other end must send something.
	SilenceMax time.Duration
	// IsWebSocket is set between a client and a node. Records are then small, and the node sends three heartbeats in
	// each SilenceMax.
	IsWebSocket bool

	// PingEvery is the interval between a client's pings.
	PingEvery time.Duration

	// HasLeader gives a node its response to a ping.
	HasLeader func() bool
	// Holding, if set, counts the buffers of all channels.
	Holding *connlimit.Holding
}

// Conn is one end of a connection with channels. It implements rpcnet.MuxConn.
type Conn struct {
	cfg      Config
	isClient bool
	ctx      context.Context // ends with the connection
	cancel   context.CancelFunc
	line     Line
	out      recordWriter
	life     liveness
	arrived  chan struct{} // signals that waiting is not empty

	mu      sync.Mutex          // lock order: after channel.mu, before recordWriter.mu
	open    map[uint32]*channel // nil once the connection has ended
	last    uint32              // the highest number so far
	waiting []*channel          // not yet accepted
}

// Client starts the end that opens channels. It closes line when the connection ends.
func Client(line Line, cfg Config) *Conn { return start(line, cfg, true) }

// Server starts the end that accepts channels. It closes line when the connection ends.
func Server(line Line, cfg Config) *Conn { return start(line, cfg, false) }

func start(line Line, cfg Config, isClient bool) *Conn {
	c := &Conn{cfg: cfg, isClient: isClient, line: line, arrived: make(chan struct{}, 1), open: map[uint32]*channel{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.out = recordWriter{of: c, turn: make(chan struct{}, 1)}
	context.AfterFunc(c.ctx, func() { _ = line.Close() })
	c.watchLiveness()
	cfg.Workers.Go(c.receive)
	return c
}

var errNoChannel = errors.New("the connection takes no further channel")

// OpenStream opens a channel without blocking. If it fails, the caller needs another connection.
func (c *Conn) OpenStream() (rpcnet.MuxStream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == math.MaxUint32 {
		c.cancel()
	}
	// A third of the places is left for channels that have ended here, but not yet at the node.
	isFull := len(c.open) >= c.cfg.ChannelsMax*2/3
	if !c.isClient || c.ctx.Err() != nil || isFull || c.life.lacksLeader() {
		return nil, errNoChannel
	}
	c.last++
	ch := newChannel(c, c.last, ClientCredit, NodeCredit)
	c.open[ch.id] = ch
	c.out.post(RecordData, ch.id, nil) // channels must open in the order of their numbers
	return ch, nil
}

// AcceptStream returns the next channel that the client opens.
func (c *Conn) AcceptStream(ctx context.Context) (rpcnet.MuxStream, error) {
	for {
		if ch := c.takeWaiting(); ch != nil {
			return ch, nil
		}
		select {
		case <-c.arrived:
		case <-c.ctx.Done():
			return nil, net.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (c *Conn) takeWaiting() (ch *channel) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) > 0 {
		ch, c.waiting[0], c.waiting = c.waiting[0], nil, c.waiting[1:]
	}
	return ch
}

// receive passes records on until the line ends or the other end breaks the protocol. It never waits for a channel.
func (c *Conn) receive() {
	defer c.abortAll()
	defer c.cancel()
	small := make([]byte, 0, 128)
	for {
		b, err := rpcnet.ReadFrame(c.line, RecordHeaderBytes+RecordDataMax, small)
		if err != nil || len(b) < RecordHeaderBytes || !c.handleRecord(b[0], binary.BigEndian.Uint32(b[1:]), b[RecordHeaderBytes:]) {
			return
		}
		c.life.records.Add(1)
	}
}

// handleRecord reports whether the record is valid.
func (c *Conn) handleRecord(kind byte, id uint32, payload []byte) bool {
	if kind == RecordPing {
		c.handlePing(id, payload)
		return true
	}
	ch, refused := c.findOrOpen(id, kind == RecordData && !c.isClient)
	switch {
	case refused:
		c.out.post(RecordEnd, id, nil)
	case ch == nil: // it has ended here while the record was on its way
	case kind == RecordData:
		c.life.isDownloading.Store(c.isPart(len(payload)))
		return ch.deliver(payload)
	case kind == RecordEnd:
		ch.endByPeer()
	case kind == RecordCredit && len(payload) == 4:
		ch.addCredit(binary.BigEndian.Uint32(payload))
	}
	return true
}

func (c *Conn) findOrOpen(id uint32, opens bool) (ch *channel, refused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !opens || id <= c.last {
		return c.open[id], false
	}
	c.last = id
	if len(c.open) >= c.cfg.ChannelsMax {
		return nil, true
	}
	ch = newChannel(c, id, NodeCredit, ClientCredit)
	c.open[id], c.waiting = ch, append(c.waiting, ch)
	select {
	case c.arrived <- struct{}{}:
	default:
	}
	return ch, false
}

func (c *Conn) remove(id uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, id)
}

func (c *Conn) abortAll() {
	c.mu.Lock()
	open := c.open
	c.open = nil
	c.mu.Unlock()
	for _, ch := range open {
		ch.CancelWrite(0)
	}
}

// CloseWithError ends the connection. The other end does not learn the reason.
func (c *Conn) CloseWithError(quic.ApplicationErrorCode, string) error {
	c.cancel()
	return nil
}

// Context ends with the connection.
func (c *Conn) Context() context.Context { return c.ctx }

// HandshakeComplete returns a closed channel: a Conn begins after the handshake of its line.
func (c *Conn) HandshakeComplete() <-chan struct{} { return complete }

// AwaitHandshake returns at once.
func (c *Conn) AwaitHandshake(context.Context) error { return nil }

// ConnectionState returns Config.TLS.
func (c *Conn) ConnectionState() quic.ConnectionState { return quic.ConnectionState{TLS: c.cfg.TLS} }

// RemoteAddr returns Config.Remote.
func (c *Conn) RemoteAddr() net.Addr { return c.cfg.Remote }

var complete = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()
