package rpcnet

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/goleak"

	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
)

const ms = time.Millisecond

// fakeCluster is a set of Servers without sessions.
type fakeCluster struct {
	t     testing.TB
	nodes []*fakeNode
}

// fakeNode is a Server whose Serve discards all frames, unless a test replaces it.
type fakeNode struct {
	cl      *fakeCluster
	name    string
	srv     *Server
	relay   *tls.Config
	served  chan error // Server.Serve's result
	crashed atomic.Bool
}

func (n *fakeNode) serve(st *Stream, _ *wire.ClientFrame) {
	for {
		if _, err := st.Recv(); err != nil {
			return
		}
	}
}

func (n *fakeNode) addr() string { return n.srv.Addr().String() }

func (n *fakeNode) info() *wire.NodeInfo {
	a := n.srv.Addr().(*net.UDPAddr)
	return &wire.NodeInfo{Id: "id-" + n.name, Name: n.name, Host: "127.0.0.1", UserPort: uint32(a.Port)}
}

// newFakeCluster starts nodes, and checks at the end that nothing leaked.
func newFakeCluster(t testing.TB, nodes int, edit func(*ServerConfig)) *fakeCluster {
	t.Helper()
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, before) })
	cl := &fakeCluster{t: t}
	for i := range nodes {
		n := &fakeNode{cl: cl, name: string(rune('a' + i)), served: make(chan error, 1)}
		id := pkitest.Node(t, "n1")
		n.relay = id.RelayClient()
		ring, err := id.OpenRing(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		token, reset := ring.AddressToken(), id.ResetKey(n.name)
		pc, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cfg := ServerConfig{
			TokenKey: &token, ResetKey: &reset,
			Packet: pc, TLS: mgmtUser(t, id), Hello: n.hello, Serve: n.serve,
			Identify: pki.Identify, IdleTimeout: 5 * time.Second, ByeTimeout: 10 * time.Second,
		}
		if edit != nil {
			edit(&cfg)
		}
		if n.srv, err = NewServer(cfg); err != nil {
			t.Fatal(err)
		}
		cl.nodes = append(cl.nodes, n)
	}
	for _, n := range cl.nodes {
		go func() { n.served <- n.srv.Serve() }()
		t.Cleanup(n.stop)
	}
	return cl
}

// mgmtUser is the TLS of a user port with the keys of generation 0.
func mgmtUser(t testing.TB, id *pki.Identity) *tls.Config {
	t.Helper()
	ring, err := id.OpenRing(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id.UserServer(ring, ALPNUser, ALPNRelay).Config()
}

// stop shuts a node down in good order.
func (n *fakeNode) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	_ = n.srv.Close(ctx)
	if err := <-n.served; err != nil && !n.crashed.Load() {
		n.cl.t.Errorf("Serve of %s: %v", n.name, err)
	}
	n.served <- nil
}

// crash stops the packets first, so that no peer notices.
func (n *fakeNode) crash() {
	n.crashed.Store(true)
	_ = n.srv.cfg.Packet.Close()
}

func (n *fakeNode) hello() *wire.HelloOK {
	h := &wire.HelloOK{Version: wire.Version, ClusterId: []byte("the cluster"), Self: n.info()}
	for _, o := range n.cl.nodes {
		h.Nodes = append(h.Nodes, o.info())
	}
	return h
}

// rawConn is a bare QUIC connection to a node.
func rawConn(t *testing.T, n *fakeNode) *quic.Conn {
	t.Helper()
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{ALPNUser}
	qc, err := quic.DialAddr(context.Background(), n.addr(), conf, QUICClientConfig(20*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = qc.CloseWithError(0, "") })
	return qc
}

// rawStream sends bytes on a new stream and returns the node's frames.
func rawStream(t *testing.T, qc *quic.Conn, send []byte) (frames []*wire.ServerFrame) {
	t.Helper()
	qs, err := qc.OpenStreamSync(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	defer qs.Close()
	_ = qs.SetReadDeadline(time.Now().Add(20 * time.Second))
	if _, err := qs.Write(send); err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(qs)
	for {
		b, err := ReadFrame(r, wire.FrameBytesMax, nil)
		if err == io.EOF {
			return frames
		}
		if err != nil {
			t.Fatal(err)
		}
		f, err := DecodeServerFrame(b)
		if err != nil {
			t.Fatal(err)
		}
		frames = append(frames, f)
	}
}

func clientBytes(t *testing.T, f *wire.ClientFrame) []byte {
	t.Helper()
	b, err := AppendFrame(nil, f, 2*wire.FrameBytesMax)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func wantCode(t testing.TB, err error, want wire.Code) {
	t.Helper()
	if wire.CodeOf(err) != want {
		t.Fatalf("%v (%v), want %v", wire.CodeOf(err), err, want)
	}
}

func testNode(name string) *wire.NodeInfo {
	return &wire.NodeInfo{Id: "id-" + name, Name: name, Host: name, UserPort: 1}
}

func standingFrame() *wire.ServerFrame {
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Standing{Standing: &wire.Standing{}}}
}

func successorFrame(node string, spread time.Duration) *wire.ServerFrame {
	s := &wire.Successor{SpreadUs: uint64(spread.Microseconds())}
	if node != "" {
		s.Node = testNode(node)
	}
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Successor{Successor: s}}
}
