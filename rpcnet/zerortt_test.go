package rpcnet

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// What else comes in 0-RTT (no client of ours sends it) waits for the handshake,
// and is then served as ever.
func TestOnlyAWarmAttachIsServedEarly(t *testing.T) {
	for _, f := range []*wire.ClientFrame{
		{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{}}},
		{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{}}},
		{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Secret: make([]byte, wire.SecretBytes)}}},
		{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Migration: 1, Token: make([]byte, 32), Relay: true}}},
		{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Migration: 1, Secret: make([]byte, wire.SecretBytes)}}},
		{Kind: &wire.ClientFrame_Request{Request: &wire.Request{}}},
	} {
		if isAllowedIn0RTT(f) {
			t.Errorf("%v is acted on before the handshake is complete", f)
		}
	}
	if !isAllowedIn0RTT(&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{Migration: 1, Token: make([]byte, 32)}}}) {
		t.Error("a warm attach has to wait")
	}
}

// A ticket that a client got as a client is worth nothing where nodes relay.
func TestTicketDoesNotMakeARelay(t *testing.T) {
	var relayed atomic.Int64
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Serve = func(st *Stream, _ *wire.ClientFrame) {
			if st.Relayed() {
				relayed.Add(1)
			}
			st.Bye(wire.Code_MOVED, "")
		}
	})
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	addr := cl.nodes[0].addr()
	dial := func(alpn ...string) (*quic.Conn, error) {
		conf := conf.Clone()
		conf.NextProtos = alpn
		return quic.DialAddrEarly(context.Background(), addr, conf, QUICClientConfig(20*time.Second))
	}
	user, err := dial(ALPNUser)
	if err != nil {
		t.Fatal(err)
	}
	defer user.CloseWithError(0, "")
	awaitTicket(t, conf.ClientSessionCache)
	attach := clientBytes(
		t,
		&wire.ClientFrame{
			Kind: &wire.ClientFrame_Attach{
				Attach: &wire.AttachReq{
					Version:   wire.Version,
					Session:   "s",
					Instance:  make([]byte, wire.IDBytes),
					Token:     make([]byte, 32),
					Migration: 1,
				},
			},
		},
	)
	for _, alpn := range [][]string{{ALPNRelay}, {ALPNUser, ALPNRelay}, {ALPNRelay, ALPNUser}} {
		qc, err := dial(alpn...)
		if err != nil {
			continue // refused in the handshake
		}
		if qs, err := qc.OpenStream(); err == nil {
			_, _ = qs.Write(attach)
		}
		<-qc.Context().Done()
		if cause := context.Cause(qc.Context()); !errors.As(cause, new(*quic.TransportError)) {
			t.Errorf("with %v the connection ended by %v, not by the handshake", alpn, cause)
		}
	}
	if relayed.Load() != 0 {
		t.Error("a client relays by means of its ticket")
	}
	// Nor do nodes get tickets for relaying: each connection shows a certificate.
	node := pkitest.Node(t, "n1").RelayClient()
	node.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	qc, err := quic.DialAddr(context.Background(), addr, node, QUICClientConfig(20*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer qc.CloseWithError(0, "")
	if frames := rawStream(t, qc, attach); len(frames) != 1 || relayed.Load() != 1 {
		t.Errorf("a node may not relay: %v", frames)
	}
	if _, ok := node.ClientSessionCache.Get(pki.ServerName); ok {
		t.Error("a node got a ticket for relaying")
	}
}

// A restarted node resets the connections of its former process at once, with
// the key that it had then.
func TestRestartedNodeResetsFormerConnections(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	n := cl.nodes[0]
	qc := rawConn(t, n)
	rawStream(t, qc, clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version}}}))
	n.crash()
	pc, err := net.ListenPacket("udp", n.addr())
	if err != nil {
		t.Fatal(err)
	}
	cfg := n.srv.cfg
	cfg.Packet = pc
	again, err := NewServer(cfg)
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- again.Serve() }()
	defer func() {
		_ = again.Close(context.Background())
		<-served
	}()
	if qs, err := qc.OpenStream(); err == nil { // resets answer only packets that are larger than they
		_, _ = qs.Write(make([]byte, 100))
	}
	<-qc.Context().Done()
	if cause := context.Cause(qc.Context()); !errors.As(cause, new(*quic.StatelessResetError)) {
		t.Errorf("the connection ended by %v, not by a reset", cause)
	}
}

// awaitTicket waits until the client has a ticket of the node it is connected
// to. The nodes send them after the handshake.
func awaitTicket(t *testing.T, cache tls.ClientSessionCache) {
	t.Helper()
	rig.ShortTimeout.Eventually(t, "a session ticket came", func() bool {
		_, ok := cache.Get(pki.ServerName)
		return ok
	})
}
