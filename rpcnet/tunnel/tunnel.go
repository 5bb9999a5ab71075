// Package tunnel carries a relayed stream through the management port, for a node that cannot reach the user port of a
// session's owner (P11). The package is not a stable API.
//
// A tunnel is one channel of a connection that carries nothing else. The connection stays open, so it also works if a
// firewall admits no new connections. If the two nodes cannot reach each other at all, a third node passes the bytes on.
// The leader is a good choice, because each node that has sessions is linked with it.
//
// A tunnel begins with a wire.TunnelOpen, which the owner confirms with one byte. After an error the tunnel ends, and its
// client attaches again.
package tunnel

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

const (
	// openTimeout bounds the wait for the owner in Open.
	openTimeout = time.Second
	// directTimeout replaces it for the direct attempt if there is a third node to try. The connection is already open.
	directTimeout = 300 * time.Millisecond
	// openBytesMax bounds a wire.TunnelOpen.
	openBytesMax = 1 << 10
	// channelsMax allows for 32,768 open tunnels from one node to another.
	channelsMax = 48 << 10
	// silenceMax is long, because a firewall may admit no other connection. TCP notices a lost machine sooner.
	silenceMax = 20 * time.Second
)

// Tunnels opens a node's tunnels, and serves those of other nodes. It is safe for concurrent use.
type Tunnels struct {
	ctx      context.Context
	peers    *peer.Peers
	clock    env.Clock
	workers  *sync.WaitGroup
	userPort atomic.Pointer[rpcnet.Server]

	mu    sync.Mutex
	links map[string]*link // by management address
}

// link is the connection to one node, or its dial.
type link struct {
	ready chan struct{} // closed once conn or err is set
	conn  *channels.Conn
	err   error
}

// New returns Tunnels whose own connections end with ctx. workers counts their goroutines.
func New(ctx context.Context, peers *peer.Peers, clock env.Clock, workers *sync.WaitGroup) *Tunnels {
	return &Tunnels{ctx: ctx, peers: peers, clock: clock, workers: workers, links: map[string]*link{}}
}

// Open opens a tunnel to the node whose management port is at addr (host:port). If that node does not respond, and via is
// not empty, it tries again through the node whose management port is at via. The caller must end the stream.
func (t *Tunnels) Open(ctx context.Context, addr, via string) (rpcnet.MuxStream, error) {
	if via == "" {
		return t.open(ctx, addr, &wire.TunnelOpen{}, openTimeout)
	}
	if stream, err := t.open(ctx, addr, &wire.TunnelOpen{}, directTimeout); err == nil {
		return stream, nil
	}
	return t.open(ctx, via, &wire.TunnelOpen{PassTo: addr}, openTimeout)
}

func (t *Tunnels) open(ctx context.Context, addr string, req *wire.TunnelOpen, timeout time.Duration) (rpcnet.MuxStream, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	frame, err := rpcnet.AppendFrame(nil, req, openBytesMax)
	if err != nil {
		return nil, err
	}
	conn, err := t.connTo(ctx, addr)
	if err != nil {
		return nil, err
	}
	stream, err := conn.OpenStream()
	if err != nil {
		return nil, err
	}
	keep := context.AfterFunc(ctx, func() { stream.CancelWrite(0) })
	t.workers.Go(func() { _, _ = stream.Write(frame) }) // on a stalled connection, it may outlast ctx
	if _, err := io.ReadFull(stream, make([]byte, 1)); err != nil || !keep() {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "%s has not accepted a tunnel", addr)
	}
	return stream, nil
}

// Connect opens the connection to the management port at addr, unless it is open.
func (t *Tunnels) Connect(ctx context.Context, addr string) error {
	_, err := t.connTo(ctx, addr)
	return err
}

// connTo returns the connection to addr. If ctx ends first, the dial goes on for later callers.
func (t *Tunnels) connTo(ctx context.Context, addr string) (*channels.Conn, error) {
	t.mu.Lock()
	l := t.links[addr]
	if l == nil {
		l = &link{ready: make(chan struct{})}
		t.links[addr] = l
		t.workers.Go(func() { t.runLink(l, addr) })
	}
	t.mu.Unlock()
	select {
	case <-l.ready:
		return l.conn, l.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "gave up connecting to %s", addr)
	}
}

// runLink dials, and forgets l when the dial has failed or the connection has ended.
func (t *Tunnels) runLink(l *link, addr string) {
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.links, addr)
	}()
	c, err := t.peers.Dial(addr, rpcnet.ALPNRelay)
	if err != nil {
		l.err = err
		close(l.ready)
		return
	}
	l.conn = channels.Client(t.lineOver(c))
	close(l.ready)
	select {
	case <-l.conn.Context().Done():
	case <-t.ctx.Done():
		_ = l.conn.CloseWithError(0, "")
	}
}

// lineOver returns the arguments for either end of the channels of c.
func (t *Tunnels) lineOver(c rpcnet.SecureConn) (channels.Line, channels.Config) {
	return channels.NewLine(c, c.NetConn(), t.workers), channels.Config{
		Clock: t.clock, Workers: t.workers, Remote: c.RemoteAddr(), TLS: c.ConnectionState(),
		ChannelsMax: channelsMax, SilenceMax: silenceMax, PingEvery: silenceMax / 4,
		HasLeader: func() bool { return true }, // a relay has no other node to choose
	}
}
