// Package memnet connects clients and nodes within one process. It replaces UDP, QUIC and TLS with
// buffers in memory: nothing is lost, delayed or authenticated. The package is not a stable API.
package memnet

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/rpcnet"
)

// Host is the address of all sockets.
const Host = "127.0.0.1"

// Network implements env.Network and rpcnet.Carrier, for the user port only. The zero value is
// ready to use.
type Network struct {
	mu        sync.Mutex
	listeners map[int]*muxer // by port
	lastPort  int
}

var errUserPortOnly = errors.New("memnet: only the user port is supported")

// Listen implements env.Network, and fails.
func (*Network) Listen(string) (net.Listener, error) { return nil, errUserPortOnly }

// Dial implements env.Network, and fails.
func (*Network) Dial(context.Context, string) (net.Conn, error) { return nil, errUserPortOnly }

// SecureClient implements rpcnet.Carrier.
func (*Network) SecureClient(raw net.Conn, c *tls.Config) rpcnet.SecureConn {
	return tls.Client(raw, c)
}

// SecureServer implements rpcnet.Carrier.
func (*Network) SecureServer(raw net.Conn, c *tls.Config) rpcnet.SecureConn {
	return tls.Server(raw, c)
}

// ListenPacket returns a socket that is only good for Muxer. It has the port of addr or, if addr has
// no IP address, a new port above 10,000.
func (n *Network) ListenPacket(addr string) (net.PacketConn, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.lastPort++
		return socket{port: 10_000 + n.lastPort}, nil
	}
	return socket{port: int(at.Port())}, nil
}

// socket has an address, and carries no packets.
type socket struct {
	net.PacketConn
	port int
}

func (s socket) LocalAddr() net.Addr { return &net.UDPAddr{IP: net.ParseIP(Host), Port: s.port} }
func (socket) Close() error          { return nil }

// Muxer implements rpcnet.Carrier.
func (n *Network) Muxer(packet net.PacketConn, o rpcnet.MuxerOptions) rpcnet.Muxer {
	return n.newMuxer(context.Background(), packet, o)
}

// newMuxer returns a muxer that closes when ctx ends.
func (n *Network) newMuxer(ctx context.Context, packet net.PacketConn, o rpcnet.MuxerOptions) *muxer {
	m := &muxer{network: n, addr: packet.LocalAddr().(*net.UDPAddr), options: o, accepted: make(chan *conn)}
	m.ctx, m.cancel = context.WithCancel(ctx)
	return m
}

// Link is one client's access to a Network. Unlike the Network, it can be cut.
type Link struct {
	*Network
	ctx    context.Context // ends with Cut
	cancel context.CancelFunc
}

// NewLink returns a link that works.
func (n *Network) NewLink() *Link {
	ctx, cancel := context.WithCancel(context.Background())
	return &Link{n, ctx, cancel}
}

// Muxer implements rpcnet.Carrier.
func (l *Link) Muxer(packet net.PacketConn, o rpcnet.MuxerOptions) rpcnet.Muxer {
	return l.newMuxer(l.ctx, packet, o)
}

// Cut refuses the link's further dials, and begins to end its connections as Disconnect does.
func (l *Link) Cut() { l.cancel() }

// Disconnect ends the connections of the listener at port without a message, as the loss of its
// machine would, except that the other ends notice it at once.
func (n *Network) Disconnect(port int) {
	if m := n.listener(port); m != nil {
		_ = m.Close()
	}
}

func (n *Network) listener(port int) *muxer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.listeners[port]
}

// muxer implements rpcnet.Muxer and rpcnet.MuxListener.
type muxer struct {
	network  *Network
	addr     *net.UDPAddr
	options  rpcnet.MuxerOptions
	accepted chan *conn
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
}

func (m *muxer) Listen(*tls.Config, *quic.Config) (rpcnet.MuxListener, error) {
	n := m.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[int]*muxer{}
	}
	n.listeners[m.addr.Port] = m
	return m, nil
}

func (m *muxer) Accept(ctx context.Context) (rpcnet.MuxConn, error) {
	select {
	case c := <-m.accepted:
		return c, nil
	case <-m.ctx.Done():
		return nil, quic.ErrServerClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (m *muxer) Close() error {
	m.cancel()
	return nil
}

var errRefused = &quic.TransportError{Remote: true, ErrorCode: quic.ConnectionRefused}

func (m *muxer) Dial(ctx context.Context, to net.Addr, conf *tls.Config, _ *quic.Config) (rpcnet.MuxConn, error) {
	server := m.network.listener(to.(*net.UDPAddr).Port)
	if server == nil || server.ctx.Err() != nil || m.ctx.Err() != nil {
		return nil, errRefused
	}
	far := newConn(m.addr, conf.NextProtos[0])
	admitted, err := server.options.ConnContext(far.ctx, &quic.ClientInfo{RemoteAddr: m.addr, AddrVerified: true})
	if err != nil {
		far.cancel(err)
		return nil, errRefused
	}
	near := newConn(to, conf.NextProtos[0])
	far.ctx, far.peer, near.peer = admitted, near, far
	for _, end := range []*muxer{m, server} {
		stop := context.AfterFunc(end.ctx, func() { near.end(&quic.IdleTimeoutError{}, &quic.IdleTimeoutError{}) })
		context.AfterFunc(near.ctx, func() { stop() })
	}
	near.serverCtx, far.serverCtx = server.ctx, server.ctx
	select {
	case server.accepted <- far:
		return near, nil
	case <-near.ctx.Done():
		return nil, errRefused
	case <-ctx.Done():
		near.end(ctx.Err(), ctx.Err())
		return nil, ctx.Err()
	}
}

func (m *muxer) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (rpcnet.MuxConn, error) {
	return m.Dial(ctx, to, conf, q)
}
