package rpcnet

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// pauseClock stands still, and counts for how many refusals connections had to wait.
type pauseClock struct {
	env.OSClock
	pauses atomic.Int64
}

func (*pauseClock) Now() time.Duration { return time.Hour }

func (c *pauseClock) AfterFunc(d time.Duration, f func()) env.Timer {
	if d < time.Second { // nothing else waits for less
		c.pauses.Add(int64(d / refusalPause))
		d = 0
	}
	return c.OSClock.AfterFunc(d, f)
}

func openBytes(t *testing.T, session string) []byte {
	return clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version:  wire.Version,
		Session:  session,
		Secret:   make([]byte, wire.SecretBytes),
		Nonce:    make([]byte, wire.IDBytes),
		Instance: make([]byte, wire.IDBytes),
	}}})
}

// TestRefusedAgainAndAgain: a client that is refused too often is served slowly, also if it
// tries many times at once, and others are not.
func TestRefusedAgainAndAgain(t *testing.T) {
	clock := &pauseClock{}
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Clock = clock
		c.Serve = func(st *Stream, _ *wire.ClientFrame) { st.Bye(wire.Code_NOT_AUTHORISED, "no") }
	})
	open := openBytes(t, "s")
	unauthenticated, other := rawConn(t, cl.nodes[0]), rawConn(t, cl.nodes[0])
	try := func() {
		if f := rawStream(t, unauthenticated, open); len(f) != 1 || f[0].GetBye().GetCode() != wire.Code_NOT_AUTHORISED {
			t.Fatalf("an unauthenticated client got %v", f)
		}
	}
	for range refusalsPerSecondMax {
		try()
	}
	if n := clock.pauses.Load(); n > 0 {
		t.Fatalf("%d pauses within the limit", n)
	}
	for range 3 {
		try()
	}
	slow := clock.pauses.Load()
	if slow == 0 {
		t.Fatal("no pause past the limit")
	}
	hello := clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version}}})
	for range 3 {
		rawStream(t, other, hello)
	}
	if n := clock.pauses.Load(); n > slow+1 { // the unauthenticated client's last refusal may have its pause yet
		t.Fatalf("%d pauses more for another connection", n-slow)
	}
	refusals := int64(3)
	var all sync.WaitGroup
	for range 50 {
		all.Go(try)
		refusals++
	}
	all.Wait()
	rig.ShortTimeout.Eventually(t, "as much waiting as refusals", func() bool {
		try()
		refusals++
		return clock.pauses.Load() >= refusals-2 // those of the last ones may be to come
	})
}

// waitClock stands still. It reports the pauses of connections, and never ends them.
type waitClock struct {
	pauseClock
	held chan time.Duration
}

func (c *waitClock) AfterFunc(d time.Duration, f func()) env.Timer {
	if d < time.Second {
		c.held <- d
		d = time.Hour
	}
	return c.OSClock.AfterFunc(d, f)
}

// TestUnauthenticatedClientsShareTheLimit: each further unauthenticated connection waits longer. One that has
// been attached to a session does not.
func TestUnauthenticatedClientsShareTheLimit(t *testing.T) {
	clock := &waitClock{held: make(chan time.Duration, 16)}
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Clock = clock
		c.Serve = func(st *Stream, f *wire.ClientFrame) {
			if f.GetOpen().GetSession() == "known" {
				_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Attached{Attached: &wire.Attached{}}})
				return
			}
			st.Bye(wire.Code_NOT_AUTHORISED, "no")
		}
	})
	first := rawConn(t, cl.nodes[0])
	for range refusalsPerSecondMax {
		rawStream(t, first, openBytes(t, "s"))
	}
	pause := func(sessions ...string) time.Duration {
		c := rawConn(t, cl.nodes[0])
		for _, s := range sessions {
			rawStream(t, c, openBytes(t, s))
		}
		// The node looks at the refusals of a connection whenever it has taken a stream.
		next, err := c.OpenStream()
		if err == nil {
			_, err = next.Write([]byte{0})
		}
		if err != nil {
			t.Fatal(err)
		}
		defer next.Close()
		return <-clock.held
	}
	for n := range time.Duration(3) {
		if got, want := pause("s"), (n+1)*refusalPause; got != want {
			t.Errorf("unauthenticated client %d waits for %v, want %v", n+1, got, want)
		}
	}
	if got := pause("known", "s"); got != refusalPause {
		t.Errorf("a connection that was attached waits for %v, want %v", got, refusalPause)
	}
}

// TestOnlyAttachedConnectionsCount: unauthenticated clients have no part in how long clients wait after a crash.
func TestOnlyAttachedConnectionsCount(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Serve = func(st *Stream, f *wire.ClientFrame) {
			if f.GetOpen().GetSession() != "unauthenticated" {
				_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Attached{Attached: &wire.Attached{}}})
			}
		}
	})
	listen := clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Secret: make([]byte, wire.SecretBytes), Instance: make([]byte, wire.IDBytes), Listen: true,
	}}})
	open, unauthenticated := openBytes(t, "s"), openBytes(t, "unauthenticated")
	node := cl.nodes[0]
	var closers []func()
	for _, firsts := range [][][]byte{{unauthenticated}, {listen, listen}, {open, open}, {listen, open}, {open, listen}} {
		c := rawConn(t, node)
		closers = append(closers, func() { _ = c.CloseWithError(0, "") })
		for _, first := range firsts {
			rawStream(t, c, first)
		}
	}
	if members, listeners := node.srv.AttachedConnCounts(); members != 3 || listeners != 1 {
		t.Errorf("%d connections of members and %d of listeners, want 3 and 1", members, listeners)
	}
	for _, close := range closers {
		close()
	}
	rig.ShortTimeout.Eventually(t, "none is left", func() bool {
		members, listeners := node.srv.AttachedConnCounts()
		return members == 0 && listeners == 0
	})
}

// TestExpiryIsNotThrottled: the streams of one client expire together, and are renewed without a pause.
func TestExpiryIsNotThrottled(t *testing.T) {
	clock := &pauseClock{}
	cl := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Clock = clock
		c.Serve = func(st *Stream, _ *wire.ClientFrame) {
			st.MarkAuthenticated()
			st.Bye(wire.Code_TOKEN_EXPIRED, "renew")
		}
	})
	conn := rawConn(t, cl.nodes[0])
	for range refusalsPerSecondMax + 5 {
		rawStream(t, conn, openBytes(t, "s"))
	}
	if n := clock.pauses.Load(); n > 0 {
		t.Errorf("%d pauses", n)
	}
}
