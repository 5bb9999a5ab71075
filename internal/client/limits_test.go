package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
)

// heldClock stands still until it is let go.
type heldClock struct {
	env.OSClock
	goes atomic.Bool
}

func (c *heldClock) Now() time.Duration {
	if !c.goes.Load() {
		return 0
	}
	return c.OSClock.Now()
}

// More clients than handshakes a second: those that are turned away come again,
// and no caller hears of it.
func TestHandshakesPerSecondAreBounded(t *testing.T) {
	clock := &heldClock{} // else clients that are slow to come all find a place
	cl := newFakeCluster(t, 1, func(c *rpcnet.ServerConfig) {
		c.HandshakesPerSecondMax, c.Clock = 10, clock
		c.Serve = func(st *rpcnet.Stream, _ *wire.ClientFrame) { st.Bye(wire.Code_UNKNOWN_SESSION, "none here") }
	})
	var wg sync.WaitGroup
	defer wg.Wait()
	for range 25 {
		wg.Go(func() {
			conf, _ := pki.LoadClient(pkitest.Dir())
			c, err := Dial(context.Background(), ClientConfig{Addrs: []string{cl.nodes[0].addr()}, TLS: conf, RequestTimeout: time.Minute})
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			if _, err = c.Resume(context.Background(), "s", make([]byte, wire.SecretBytes)); wire.CodeOf(err) != wire.Code_UNKNOWN_SESSION {
				t.Error(err)
			}
		})
	}
	rig.ShortTimeout.Eventually(t, "a client is turned away", func() bool { return cl.nodes[0].srv.Stats().Refused > 0 })
	clock.goes.Store(true)
}

func TestPoolOpensAnotherConnectionWhenOneIsFull(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *rpcnet.ServerConfig) {
		c.StreamsPerConnMax = 4
		c.Serve = func(st *rpcnet.Stream, first *wire.ClientFrame) {
			_ = st.Send(
				&wire.ServerFrame{
					Kind: &wire.ServerFrame_Attached{
						Attached: &wire.Attached{Session: first.GetAttach().GetSession(), Epoch: 1, Node: testNode("a")},
					},
				},
			)
			for {
				if _, err := st.Recv(); err != nil {
					return
				}
			}
		}
	})
	c := dialFake(t, nil, cl.nodes[0])
	for i := range 10 {
		if _, err := c.Resume(context.Background(), fmt.Sprint("s", i), make([]byte, wire.SecretBytes)); err != nil {
			t.Fatal(err)
		}
	}
}

// hostOfAll attaches whoever asks.
func hostOfAll(c *rpcnet.ServerConfig) {
	c.Serve = func(st *rpcnet.Stream, first *wire.ClientFrame) {
		_ = st.Send(
			&wire.ServerFrame{
				Kind: &wire.ServerFrame_Attached{
					Attached: &wire.Attached{Session: first.GetAttach().GetSession(), Epoch: 1, Node: testNode("a")},
				},
			},
		)
		for {
			f, err := st.Recv()
			if err != nil {
				return
			}
			if f.GetDetach() != nil {
				st.Bye(wire.Code_OK, "detached")
				return
			}
		}
	}
}

func sessionsOn(conns []rpcnet.Conn) (all []string) {
	for _, c := range conns {
		all = append(all, c.Sessions...)
	}
	slices.Sort(all)
	return all
}

// A connection's entry lists its sessions and is removed with the connection.
func TestConnectionsAndTheirSessions(t *testing.T) {
	cl := newFakeCluster(t, 1, hostOfAll)
	srv := cl.nodes[0].srv
	c := dialFake(t, untimed, cl.nodes[0])
	var open []*Session
	for i := range 3 {
		s, err := c.Resume(context.Background(), fmt.Sprint("s", i), make([]byte, wire.SecretBytes))
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, s)
	}
	conns := srv.ConnList()
	if len(conns) != 1 || !slices.Equal(conns[0].Sessions, []string{"s0", "s1", "s2"}) {
		t.Fatalf("%+v", conns)
	}
	got := conns[0]
	if got.ID == 0 || got.ALPN != rpcnet.ALPNUser || got.Relayed || got.Remote == nil || got.Age <= 0 || got.Stats.GetBytesReceived() == 0 {
		t.Errorf("%+v", got)
	}
	if st := srv.Stats(); st.Open != 1 || st.Sessions != 3 || st.Crowded != 0 {
		t.Errorf("%+v", st)
	}
	_ = open[1].Detach(context.Background())
	rig.ShortTimeout.Eventually(t, "a session that left is off its connection", func() bool {
		return slices.Equal(sessionsOn(srv.ConnList()), []string{"s0", "s2"})
	})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	rig.ShortTimeout.Eventually(t, "the connection ends with its client", func() bool {
		st := srv.Stats()
		return st.Open == 0 && st.Sessions == 0
	})
}

// A connection that carries as many sessions as it may refuses the next, with a
// code of its own; the client library goes on over another one.
func TestFullConnectionIsNotReused(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *rpcnet.ServerConfig) {
		c.SessionsPerConnMax = 2
		hostOfAll(c)
	})
	srv := cl.nodes[0].srv
	c := dialFake(t, untimed, cl.nodes[0])
	for i := range 5 {
		if _, err := c.Resume(context.Background(), fmt.Sprint("s", i), make([]byte, wire.SecretBytes)); err != nil {
			t.Fatal(err)
		}
	}
	conns := srv.ConnList()
	for _, conn := range conns {
		if len(conn.Sessions) > 2 {
			t.Errorf("more than it may carry: %+v", conn)
		}
	}
	if st := srv.Stats(); st.Crowded < 2 || st.Sessions != 5 || len(conns) < 3 {
		t.Errorf("%+v on %d connections", st, len(conns))
	}
}
