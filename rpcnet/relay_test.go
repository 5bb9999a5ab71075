package rpcnet

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestRelayedClientThatDoesNotReadHoldsUpNobody: the sessions that are relayed between two
// nodes share a connection, of which one client that takes nothing must not take all space.
func TestRelayedClientThatDoesNotReadHoldsUpNobody(t *testing.T) {
	var nodes atomic.Pointer[fakeCluster]
	sent := make(chan struct{}, 8)
	push := &wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Payload: make([]byte, 64<<10)}}}
	cl := newFakeCluster(t, 2, func(c *ServerConfig) {
		c.Serve = func(st *Stream, first *wire.ClientFrame) {
			a, pushes := first.GetAttach(), 48 // 3 MiB: more than the windows of a stream, less than a queue
			switch {
			case a.GetRelay():
				cl := nodes.Load()
				_ = cl.nodes[0].srv.Relay(
					context.Background(),
					st,
					first,
					RelayTarget{Addrs: []string{cl.nodes[1].addr()}, TLS: cl.nodes[0].relay},
				)
				return
			case a.GetSession() == "reads":
				pushes = 16
			}
			for range pushes {
				if err := st.Send(push); err != nil {
					t.Error(err)
				}
			}
			if a.GetSession() == "reads" {
				st.Bye(wire.Code_UNKNOWN_SESSION, "that was all")
				return
			}
			sent <- struct{}{}
			<-st.Context().Done()
		}
	})
	nodes.Store(cl)
	raw := rawConn(t, cl.nodes[0])
	for range cap(sent) { // together more than the window of the connection between the nodes
		qs, err := raw.OpenStreamSync(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := qs.Write(relayedAttachBytes(t, "does not")); err != nil {
			t.Fatal(err)
		}
		<-sent
	}
	if frames := rawStream(t, rawConn(t, cl.nodes[0]), relayedAttachBytes(t, "reads")); len(frames) != 17 {
		t.Errorf("a client that reads got %d frames", len(frames))
	}
}

func TestRelayedAttachThatWaitsHoldsUpNobody(t *testing.T) {
	var nodes atomic.Pointer[fakeCluster]
	waiting := make(chan struct{}, 1)
	cl := newFakeCluster(t, 2, func(c *ServerConfig) {
		c.Serve = func(st *Stream, first *wire.ClientFrame) {
			switch a, cl := first.GetAttach(), nodes.Load(); {
			case a.GetRelay():
				_ = cl.nodes[0].srv.Relay(
					context.Background(),
					st,
					first,
					RelayTarget{Addrs: []string{cl.nodes[1].addr()}, TLS: cl.nodes[0].relay},
				)
			case a.GetSession() == "waits":
				waiting <- struct{}{}
				<-st.Context().Done()
			default:
				st.Bye(wire.Code_UNKNOWN_SESSION, "it has arrived")
			}
		}
	})
	nodes.Store(cl)
	call := requestBytes(t, &wire.Request{Seq: 1, Method: "m", Payload: make([]byte, 512<<10)})
	for range 8 { // together more than the window of the connection between the nodes
		qs, err := rawConn(t, cl.nodes[0]).OpenStream()
		rig.Must(t, err)
		_, err = qs.Write(append(relayedAttachBytes(t, "waits"), call...))
		rig.Must(t, err)
		rig.ShortTimeout.Eventually(t, "the attach arrives at the owner", func() bool { return len(waiting) > 0 })
		<-waiting
	}
	frames := rawStream(t, rawConn(t, cl.nodes[0]), relayedAttachBytes(t, "other"))
	if len(frames) != 1 || frames[0].GetBye().GetCode() != wire.Code_UNKNOWN_SESSION {
		t.Errorf("another client got %v", frames)
	}
}

func relayedAttachBytes(t *testing.T, session string) []byte {
	return clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: session, Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes), Relay: true,
	}}})
}
