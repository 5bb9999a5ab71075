package rpcnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

func TestServerRefusesWhatItCannotServe(t *testing.T) {
	nodes := 0
	cl := newFakeCluster(t, 2, func(c *ServerConfig) {
		if nodes++; nodes == 2 {
			c.FirstFrameTimeout = 100 * ms
		}
	})
	qc, hasty := rawConn(t, cl.nodes[0]), rawConn(t, cl.nodes[1])
	hello := func(version uint32, cluster string) *wire.ClientFrame {
		return &wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: version, ClusterId: []byte(cluster)}}}
	}
	attach := func(version uint32, cluster string) *wire.ClientFrame {
		return &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version:   version,
			ClusterId: []byte(cluster),
			Session:   "s",
			Secret:    make([]byte, wire.SecretBytes),
			Instance:  make([]byte, wire.IDBytes),
		}}}
	}
	for _, tc := range []struct {
		name string
		send []byte
		want wire.Code
	}{
		{"garbage", rawFrame([]byte("no protobuf at all")), wire.Code_BAD_REQUEST},
		{"no kind", rawFrame(nil), wire.Code_BAD_REQUEST},
		{"a length beyond the limit", []byte{0xff, 0xff, 0xff, 0xff}, wire.Code_FRAME_TOO_LARGE},
		{"a request first", clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Method: "m"}}}), wire.Code_BAD_REQUEST},
		{"hello of another version", clientBytes(t, hello(99, "")), wire.Code_WRONG_VERSION},
		{"hello to another cluster", clientBytes(t, hello(wire.Version, "other")), wire.Code_WRONG_CLUSTER},
		{"attach of another version", clientBytes(t, attach(99, "")), wire.Code_WRONG_VERSION},
		{"attach to another cluster", clientBytes(t, attach(wire.Version, "other")), wire.Code_WRONG_CLUSTER},
		{"token of another cluster", clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version: wire.Version, ClusterId: []byte("other"), Session: "s", Token: make([]byte, 32), Migration: 7, Instance: make([]byte, wire.IDBytes),
		}}}), wire.Code_TOKEN_WRONG_CLUSTER},
		{"a session of no name", clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{}}}), wire.Code_BAD_SESSION_ID},
		{"half a frame, then nothing", []byte{0, 0, 0, 9, 1}, wire.Code_DEADLINE_EXCEEDED},
	} {
		t.Run(tc.name, func(t *testing.T) {
			conn := qc
			if tc.want == wire.Code_DEADLINE_EXCEEDED {
				conn = hasty
			}
			frames := rawStream(t, conn, tc.send)
			if len(frames) != 1 || frames[0].GetBye() == nil || frames[0].GetBye().GetCode() != tc.want ||
				frames[0].GetBye().GetMessage() == "" {
				t.Errorf("answered %v, want bye %v with a message", frames, tc.want)
			} else if strings.HasPrefix(
				frames[0].GetBye().GetMessage(),
				tc.want.Label(),
			) {
				t.Errorf("the message repeats the code: %q", frames[0].GetBye().GetMessage())
			}
		})
	}
	// The connection has survived all that.
	frames := rawStream(t, qc, clientBytes(t, hello(wire.Version, "the cluster")))
	if len(frames) != 1 || frames[0].GetHello().GetSelf().GetName() != "a" {
		t.Errorf("hello answered %v", frames)
	}
}

func TestOnlyNodesMayRelay(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *ServerConfig) { c.TLS = mgmtUser(t, pkitest.Node(t, "n1")) })
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{ALPNRelay}
	qc, err := quic.DialAddr(context.Background(), cl.nodes[0].addr(), conf, QUICClientConfig(20*time.Second))
	if err != nil {
		return // refused in the handshake
	}
	_, err = qc.AcceptStream(context.Background())
	if err == nil {
		t.Fatal("a client without a node's certificate may relay")
	}
}

func TestShutdownLosesNothingThatWasSent(t *testing.T) {
	// A large reply, then at once Bye and the end of the server: the client must
	// have all of it, although closing a connection discards what is unsent.
	const payload = 900_000
	release := make(chan struct{})
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Serve = func(st *Stream, _ *wire.ClientFrame) {
			for seq := range uint64(3) {
				_ = st.Send(
					&wire.ServerFrame{
						Kind: &wire.ServerFrame_Response{Response: &wire.Response{Seq: seq + 1, Payload: make([]byte, payload)}},
					},
				)
			}
			close(release)
			<-st.Context().Done()
		}
	})
	qc := rawConn(t, cl.nodes[0])
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		<-release
		cl.nodes[0].stop()
	}()
	frames := rawStream(t, qc, clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes)}}}))
	<-stopped
	if len(frames) != 4 || len(frames[2].GetResponse().GetPayload()) != payload || frames[3].GetBye().GetCode() != wire.Code_SHUTTING_DOWN {
		t.Errorf("%d frames arrived, want 3 replies and bye", len(frames))
	}
}

func TestClientThatDoesNotReadIsDropped(t *testing.T) {
	result := make(chan error, 1)
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.QueueBytesMax = 1 << 20
		c.Serve = func(st *Stream, _ *wire.ClientFrame) {
			f := &wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Payload: make([]byte, 64<<10)}}}
			var err error
			for err == nil { // Send never blocks
				err = st.Send(f)
			}
			<-st.Context().Done()
			result <- err
		}
	})
	qc := rawConn(t, cl.nodes[0])
	qs, err := qc.OpenStreamSync(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := qs.Write(clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes)}}})); err != nil {
		t.Fatal(err)
	}
	wantCode(t, <-result, wire.Code_OVERLOADED)
	_, err = io.Copy(io.Discard, qs)
	wantCode(t, StreamError(err), wire.Code_OVERLOADED)
	_ = qs.Close()
}

func TestManyClientsAtOnce(t *testing.T) {
	// More at once than QUIC's accept queue holds: the server must drain it.
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.HandshakesWaitingMax = acceptors
		c.Serve = func(st *Stream, _ *wire.ClientFrame) { st.Bye(wire.Code_UNKNOWN_SESSION, "none here") }
	})
	const n = 100
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			conf, _ := pki.LoadClient(pkitest.Dir())
			conf.NextProtos = []string{ALPNUser}
			qc, err := quic.DialAddr(t.Context(), cl.nodes[0].addr(), conf, QUICClientConfig(30*time.Second))
			if err != nil {
				t.Error(err)
				return
			}
			defer qc.CloseWithError(0, "")
			if f := rawStream(t, qc, openBytes(t, "s")); len(f) != 1 || f[0].GetBye().GetCode() != wire.Code_UNKNOWN_SESSION {
				t.Errorf("got %v", f)
			}
		})
	}
	wg.Wait()
	rig.ShortTimeout.Eventually(t, "all connections are counted off", func() bool {
		s := cl.nodes[0].srv
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.connCount == 0 && len(s.addresses) == 0 && s.handshakes.Load() == 0 && len(s.streams) == 0
	})
}

func TestConnectionsAreCapped(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *ServerConfig) { c.ConnsPerIPMax = 2 })
	one, two := rawConn(t, cl.nodes[0]), rawConn(t, cl.nodes[0])
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{ALPNUser}
	_, err = quic.DialAddr(context.Background(), cl.nodes[0].addr(), conf, nil)
	var refused *quic.TransportError
	if !errors.As(err, &refused) || refused.ErrorCode != quic.ConnectionRefused {
		t.Fatalf("a third connection: %v", err)
	}
	_ = one.CloseWithError(0, "")
	rig.ShortTimeout.Eventually(t, "a place is free again", func() bool {
		qc, err := quic.DialAddr(context.Background(), cl.nodes[0].addr(), conf, nil)
		if err == nil {
			_ = qc.CloseWithError(0, "")
		}
		return err == nil
	})
	_ = two
}

func TestBucket(t *testing.T) {
	b := tokenBucket{perSecond: 2}
	passed := ""
	for _, now := range []time.Duration{5000, 5000, 5000, 5400, 5500, 5900, 6000, 60000, 60000, 60000} {
		passed += map[bool]string{true: "y", false: "n"}[b.takeToken(now*ms)]
	}
	if passed != "yynnynyyyn" {
		t.Errorf("passed %s", passed)
	}
}

// Connections that QUIC refuses because the accept queue is full are counted.
func TestAcceptQueueOverflowIsCounted(t *testing.T) {
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, err := NewServer(ServerConfig{
		Packet: pc, TLS: mgmtUser(t, pkitest.Node(t, "n1")), Hello: func() *wire.HelloOK { return &wire.HelloOK{} },
		Serve: func(*Stream, *wire.ClientFrame) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = srv.Close(t.Context()) }() // Serve never runs
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{ALPNUser}
	for srv.Stats().Overflown == 0 {
		qc, err := quic.DialAddr(t.Context(), pc.LocalAddr().String(), conf, nil)
		if err == nil {
			defer func() { _ = qc.CloseWithError(0, "") }()
		}
		if srv.ConnCount() > 40 {
			t.Fatal("more than 32 connections wait to be accepted, and none was turned away")
		}
	}
}

func TestHandshakeFloodHasToProveItsAddress(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *ServerConfig) { c.HandshakesUnverifiedMax = 1 })
	// One handshake is under way, as after a packet whose sender does not answer.
	cl.nodes[0].srv.handshakes.Add(1)
	defer cl.nodes[0].srv.handshakes.Add(-1)
	// A client with an address of its own comes through, by way of a Retry.
	frames := rawStream(
		t,
		rawConn(t, cl.nodes[0]),
		clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version}}}),
	)
	if len(frames) != 1 || frames[0].GetHello() == nil {
		t.Errorf("hello answered %v", frames)
	}
}

func TestServerConfigNamesAllFaults(t *testing.T) {
	_, err := NewServer(ServerConfig{ConnsMax: -1})
	for _, want := range []string{"Packet", "TLS", "Hello", "Serve", "ConnsMax"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not name %s", err, want)
		}
	}
}

// brokenStream breaks at the first read, or after a frame.
type brokenStream struct {
	MuxStream
	frames io.Reader
}

func (b brokenStream) Read(p []byte) (int, error) {
	if n, err := b.frames.Read(p); err == nil {
		return n, nil
	}
	return 0, &quic.StatelessResetError{}
}

// TestRelayToAFormerProcess: a client that was invited to a move's target is
// asked to retry, because this node's connection may have been to an ended
// process. No other client is, nor one that has an answer already: its request
// may have had an effect.
func TestRelayToAFormerProcess(t *testing.T) {
	frame, err := AppendFrame(nil, &wire.ServerFrame{Kind: &wire.ServerFrame_Warm{Warm: &wire.Warm{}}}, wire.FrameBytesMax)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		retry  bool
		frames []byte
		want   wire.Code
	}{
		{"called", true, nil, wire.Code_RETRY},
		{"called and answered", true, frame, wire.Code_UNAVAILABLE},
		{"another", false, nil, wire.Code_UNAVAILABLE},
	} {
		var workers sync.WaitGroup
		st := &Stream{out: SendQueue{qs: discard{}, writer: &connWriter{workers: &workers}, limit: 1 << 20, workers: &workers}}
		st.isAuthenticated.Store(true)
		if err := relayToClient(t.Context(), brokenStream{frames: bytes.NewReader(c.frames)}, st, c.retry); wire.CodeOf(err) != c.want {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
		workers.Wait()
	}
}

// discard is a stream that takes everything.
type discard struct{ MuxStream }

func (discard) TryWriteAll([]byte) error { return nil }

// TestClosingNodeRefusesNewClients checks that a node which still waits for its
// clients refuses new ones, instead of leaving them without an answer.
func TestClosingNodeRefusesNewClients(t *testing.T) {
	served, release := make(chan struct{}), make(chan struct{})
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Serve = func(*Stream, *wire.ClientFrame) { close(served); <-release }
	})
	node := cl.nodes[0].srv
	qs, err := rawConn(t, cl.nodes[0]).OpenStreamSync(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := qs.Write(clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes)}}})); err != nil {
		t.Fatal(err)
	}
	<-served
	closing, cancel := context.WithCancel(context.Background())
	closed := make(chan struct{})
	defer func() {
		close(release)
		cancel()
		<-closed
	}()
	go func() {
		defer close(closed)
		_ = node.Close(closing)
	}()
	rig.ShortTimeout.Eventually(t, "the node closes", node.isClosing)
	_, client := certified(t)
	_, err = quic.DialAddr(t.Context(), cl.nodes[0].addr(), client, QUICClientConfig(20*time.Second))
	wantCode(t, StreamError(err), wire.Code_OVERLOADED)
}
