package client

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
)

// awaitTicket waits until the client has a ticket of the node it is connected
// to. The nodes send them after the handshake.
func awaitTicket(t *testing.T, cache tls.ClientSessionCache) {
	t.Helper()
	rig.ShortTimeout.Eventually(t, "a session ticket came", func() bool {
		_, ok := cache.Get(pki.ServerName)
		return ok
	})
}

func TestTicketOfOneNodeResumesAtAnother(t *testing.T) {
	cl := newFakeCluster(t, 3, nil)
	c := dialFake(t, untimed, cl.nodes[0])
	s := openFake(t, c, "a")
	awaitTicket(t, c.cfg.TLS.ClientSessionCache)
	writeMany(t, s, "w", 60, func(done int) {
		if done == 20 || done == 40 {
			cl.migrate(uint64(done), cl.nodes[done/20], false)
		}
	})
	wantOnce(t, cl, 60)
	if got, want := c.Stats(), (rpcnet.PoolStats{ZeroRTT: 2, Full: 1}); got != want {
		t.Errorf("the client counts %+v, want %+v", got, want)
	}
	for _, n := range cl.nodes[1:] {
		rig.ShortTimeout.Eventually(t, "node "+n.name+" counts a connection", func() bool { return handshakes(n.srv.Stats()) > 0 })
		if got := n.srv.Stats(); got.ZeroRTT != 1 || got.Full != 0 || got.AddrVerified != 1 {
			t.Errorf("node %s counts %+v; want one connection, by 0-RTT and with an address token", n.name, got)
		}
	}
}

// handshakes counts those that are over: the node counts each on its own, beside the frames
// that it brought.
func handshakes(s rpcnet.ServerStats) uint64 { return s.Full + s.Resumed + s.ZeroRTT }

// A node with lower limits than the ticket's must refuse 0-RTT. That costs a
// round trip, and is counted.
func TestFallbackIsCounted(t *testing.T) {
	t.Run("as it goes", func(t *testing.T) { testFallbackIsCounted(t, false) })
	t.Run("handshake before the frame", func(t *testing.T) { testFallbackIsCounted(t, true) })
}

// slowDialler comes back from a dial when the handshake is over.
type slowDialler struct{ rpcnet.Muxer }

func (d slowDialler) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, qconf *quic.Config) (rpcnet.MuxConn, error) {
	qc, err := d.Muxer.DialEarly(ctx, to, conf, qconf)
	if err == nil {
		<-qc.HandshakeComplete()
	}
	return qc, err
}

func testFallbackIsCounted(t *testing.T, slow bool) {
	streams := []int{64, 32}
	cl := newFakeCluster(t, 2, func(c *rpcnet.ServerConfig) {
		c.StreamsPerConnMax, streams = streams[0], streams[1:]
	})
	c := dialFake(t, untimed, cl.nodes[0])
	if slow {
		c.socket.mu.Lock()
		c.socket.tr = slowDialler{c.socket.tr}
		c.socket.mu.Unlock()
	}
	s := openFake(t, c, "a")
	awaitTicket(t, c.cfg.TLS.ClientSessionCache)
	writeMany(t, s, "w", 40, func(done int) {
		if done == 20 {
			cl.migrate(1, cl.nodes[1], false)
		}
	})
	wantOnce(t, cl, 40)
	if got, want := c.Stats(), (rpcnet.PoolStats{Fallback: 1, Full: 1}); got != want {
		t.Errorf("the client counts %+v, want %+v", got, want)
	}
	rig.ShortTimeout.Eventually(t, "the node counts a connection", func() bool { return handshakes(cl.nodes[1].srv.Stats()) > 0 })
	if got := cl.nodes[1].srv.Stats(); got.ZeroRTT != 0 || got.Resumed != 1 {
		t.Errorf("the node counts %+v", got)
	}
}

// divertNet takes what the client sends to one address off the wire and sends it
// from another place to another node, as one does who has seen it go by. The
// answers go astray.
type divertNet struct {
	blockNet
	from string
	to   net.Addr
	by   net.PacketConn
}

func (n *divertNet) ListenPacket(addr string) (net.PacketConn, error) {
	pc, err := n.blockNet.ListenPacket(addr)
	return &divertConn{PacketConn: pc, net: n}, err
}

type divertConn struct {
	net.PacketConn
	net *divertNet
}

func (c *divertConn) WriteTo(p []byte, to net.Addr) (int, error) {
	if to.String() == c.net.from {
		return c.net.by.WriteTo(p, c.net.to)
	}
	return c.PacketConn.WriteTo(p, to)
}

// An observer of a warm attach in 0-RTT sends its datagrams again, to a node
// that would accept that move. The node decrypts them, and they have no effect.
func TestReplayedAttachIsNoAttach(t *testing.T) {
	hints, ended := make(chan *rpcnet.Stream, 4), make(chan error, 4)
	nodes := 0
	cl := newFakeCluster(t, 3, func(c *rpcnet.ServerConfig) {
		if nodes++; nodes < 3 {
			return
		}
		c.IdleTimeout = time.Second // of the handshake that is never completed
		serve := c.Serve
		c.Serve = func(st *rpcnet.Stream, first *wire.ClientFrame) {
			hints <- st
			serve(st, first)
			ended <- st.AwaitHandshake()
		}
	})
	thief, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer thief.Close()
	target := cl.nodes[2]
	network := &divertNet{from: cl.nodes[1].addr(), to: target.srv.Addr(), by: thief}
	c := dialFake(t, func(cfg *ClientConfig) { cfg.Network, cfg.DialTimeout = network, 5*time.Second }, cl.nodes[0])
	s := openFake(t, c, "a")
	awaitTicket(t, c.cfg.TLS.ClientSessionCache)

	cl.mu.Lock()
	m := &fakeMove{id: 7, to: target, warmed: make(chan struct{})}
	cl.move = m
	at, epoch := cl.at, cl.epoch
	cl.mu.Unlock()
	first := &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Instance: make([]byte, wire.IDBytes), Migration: 7, Token: []byte("token")}}}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	given := make(chan error, 1)
	go func() {
		_, _, _, err := c.pool.OpenWith(ctx, cl.nodes[1].addr(), c.cfg.TLS, rpcnet.DialOptions{Early: earlyFrame(first)})
		given <- err
	}()
	<-hints // it was decrypted, and reached the node as a hint
	cancel()
	if err := <-given; err == nil {
		t.Error("the client has a stream over a connection that was never made")
	}
	if err := <-ended; err == nil {
		t.Error("a replay was confirmed")
	}
	select {
	case <-m.warmed:
		t.Error("a replay made the client warm")
	default:
	}
	cl.mu.Lock()
	if cl.at != at || cl.warm != nil || cl.epoch != epoch {
		t.Error("a replay changed who is attached")
	}
	cl.move = nil
	cl.mu.Unlock()
	if got := target.srv.Stats(); got.Full+got.Resumed+got.ZeroRTT+got.Refused+got.Overflown > 0 {
		t.Errorf("the node counts a connection: %+v", got)
	}
	// These are as of now, and the connection's end may not have been dealt with.
	rig.ShortTimeout.Eventually(t, "nothing is left of the connection", func() bool {
		got := target.srv.Stats()
		return got.Open == 0 && got.Sessions == 0
	})
	writeMany(t, s, "x", 10, nil)
}

func TestSecretsDoNotTravelEarly(t *testing.T) {
	token := &wire.AttachReq{Migration: 3, Token: make([]byte, 32)}
	if earlyFrame(&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: token}}) == nil {
		t.Error("a warm attach does not travel in 0-RTT")
	}
	for _, f := range []*wire.ClientFrame{
		{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Migration: 3, Secret: make([]byte, wire.SecretBytes)}}},
		{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Secret: make([]byte, wire.SecretBytes)}}},
		{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{}}},
		{Kind: &wire.ClientFrame_Request{Request: &wire.Request{}}},
	} {
		if earlyFrame(f) != nil {
			t.Errorf("%v would travel in 0-RTT", f)
		}
	}
}
