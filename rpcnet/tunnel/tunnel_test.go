package tunnel

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/test/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newTunnels returns the Tunnels of a node of a cluster.
func newTunnels(t testing.TB, id *pki.Identity, cluster string) *Tunnels {
	var workers sync.WaitGroup
	t.Cleanup(workers.Wait)
	peers := peer.New(peer.Config{
		TLS: id.PeerClient(rpcnet.ALPNPeer), Identify: pki.Identify, ClusterID: func() []byte { return []byte(cluster) },
	})
	t.Cleanup(peers.Close)
	return New(t.Context(), peers, env.OSClock{}, &workers)
}

// node has both ports of a node of the cluster "ours".
type node struct {
	*Tunnels
	mgmt *peer.Mgmt
	user *rpcnet.Server
}

func startNode(t testing.TB, serve func(*rpcnet.Stream, *wire.ClientFrame)) node {
	id := pkitest.Node(t, "n2")
	n := node{Tunnels: newTunnels(t, id, "ours")}
	ring, err := id.OpenRing(nil, nil)
	rig.Must(t, err)
	packet, err := net.ListenPacket("udp", "127.0.0.1:0")
	rig.Must(t, err)
	n.user, err = rpcnet.NewServer(rpcnet.ServerConfig{
		Packet: packet, TLS: id.UserServer(ring, rpcnet.ALPNUser, rpcnet.ALPNRelay).Config(), Identify: pki.Identify,
		Hello: func() *wire.HelloOK { return nil }, Serve: serve,
	})
	rig.Must(t, err)
	n.mgmt, err = peer.ListenMgmt(peer.MgmtConfig{Addr: "127.0.0.1:0", TLS: id.MgmtServer(rpcnet.ALPNRelay)})
	rig.Must(t, err)
	n.mgmt.Handle(rpcnet.ALPNRelay, n.Serve)
	n.DeliverTo(n.user)
	n.workers.Go(func() { _ = n.user.Serve() })
	n.workers.Go(func() { _ = n.mgmt.Serve() })
	t.Cleanup(func() {
		_ = n.user.Close(t.Context())
		_ = n.mgmt.Close()
	})
	return n
}

func (n node) addr() string { return n.mgmt.Addr().String() }

// serveEchoes responds to the first frame with the name of the relaying node, and to each request with its payload.
func serveEchoes(st *rpcnet.Stream, _ *wire.ClientFrame) {
	for payload := []byte(st.RelayName()); ; {
		_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{Seq: 1, Payload: payload}}})
		f, err := st.Recv()
		if err != nil {
			return
		}
		payload = f.GetRequest().GetPayload()
	}
}

func attachFrame() *wire.ClientFrame {
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes),
	}}}
}

func requestFrame(payload []byte) *wire.ClientFrame {
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Method: "echo", Payload: payload}}}
}

// exchange sends f, and fails unless the response has the payload want.
func exchange(stream io.ReadWriter, f *wire.ClientFrame, want []byte) error {
	b, err := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax)
	if err != nil {
		return err
	}
	if _, err := stream.Write(b); err != nil {
		return err
	}
	if b, err = rpcnet.ReadFrame(stream, wire.FrameBytesMax, b); err != nil {
		return err
	}
	if got, err := rpcnet.DecodeServerFrame(b); err != nil || !bytes.Equal(got.GetResponse().GetPayload(), want) {
		return fmt.Errorf("the response is %.100v, %v", got, err)
	}
	return nil
}

// A tunnel names its relay, carries more than its credit, and passes on the end of either side.
func TestTunnelDirectlyAndThroughAThirdNode(t *testing.T) {
	for _, isPassedOn := range []bool{false, true} {
		t.Run(fmt.Sprint("isPassedOn=", isPassedOn), func(t *testing.T) {
			relay, owner := newTunnels(t, pkitest.Node(t, "n1"), "ours"), startNode(t, serveEchoes)
			addr, req := owner.addr(), &wire.TunnelOpen{}
			if isPassedOn {
				addr, req.PassTo = startNode(t, serveEchoes).addr(), addr
			}
			for _, end := range []func(io.Closer) error{io.Closer.Close, func(io.Closer) error { return owner.mgmt.Close() }} {
				stream, err := relay.open(t.Context(), addr, req, silenceMax)
				rig.Must(t, err)
				rig.Must(t, exchange(stream, attachFrame(), []byte("n1")))
				large := bytes.Repeat([]byte("0123456789"), 60_000)
				rig.Must(t, exchange(stream, requestFrame(large), large))
				rig.Must(t, end(stream))
				if n, _ := io.Copy(io.Discard, stream); n > 0 {
					t.Errorf("%d bytes follow the end", n)
				}
				rig.Eventually(t, "the owner forgets the tunnel", func() bool { return len(owner.user.ConnList()) == 0 })
			}
		})
	}
}

func TestOnlyNodesOfTheClusterRelay(t *testing.T) {
	owner := startNode(t, serveEchoes)
	for name, c := range map[string]struct {
		from *Tunnels
		want wire.Code
	}{
		"an operator":       {newTunnels(t, pkitest.Admin(t), "ours"), wire.Code_NOT_AUTHORISED},
		"another authority": {newTunnels(t, pkitest.Foreign(), "ours"), wire.Code_NOT_AUTHORISED},
		"another cluster":   {newTunnels(t, pkitest.Node(t, "n1"), "theirs"), wire.Code_WRONG_CLUSTER},
	} {
		if err := c.from.Connect(context.Background(), owner.addr()); wire.CodeOf(err) != c.want {
			t.Errorf("%s gets %v, want %v", name, err, c.want)
		}
	}
}
