package client

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// deadAddr is the address of a machine that has lost its power: nothing answers.
func deadAddr(t *testing.T) string {
	t.Helper()
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pc.Close() })
	return pc.LocalAddr().String()
}

// TestTicketOutlivesADeadNode checks that a client which dialled a dead node still
// moves to a living one with 0-RTT.
func TestTicketOutlivesADeadNode(t *testing.T) {
	cl := newFakeCluster(t, 2, nil)
	c := dialFake(t, untimed, cl.nodes[0])
	s := openFake(t, c, "a")
	awaitTicket(t, c.cfg.TLS.ClientSessionCache)
	impatient := rpcnet.NewConnPool(
		rpcnet.PoolConfig{Transport: c.socket, Clock: c.cfg.Clock, QUIC: rpcnet.QUICClientConfig(time.Hour), DialTimeout: 20 * ms},
	)
	defer impatient.Close()
	_, _, err := impatient.Open(context.Background(), deadAddr(t), c.cfg.TLS)
	wantCode(t, err, wire.Code_UNAVAILABLE)
	if got := impatient.Stats(); got != (rpcnet.PoolStats{Failed: 1}) {
		t.Errorf("the pool counts %+v, want one failed dial", got)
	}
	writeMany(t, s, "w", 20, func(done int) {
		if done == 10 {
			cl.migrate(1, cl.nodes[1], false)
		}
	})
	wantOnce(t, cl, 20)
	if got, want := c.Stats(), (rpcnet.PoolStats{ZeroRTT: 1, Full: 1}); got != want {
		t.Errorf("the client counts %+v, want %+v", got, want)
	}
}

// TestFullSessionIsFinal checks that a client which a shared session has no place for
// is refused at once, instead of asking again until its deadline.
func TestFullSessionIsFinal(t *testing.T) {
	s := newScript(t, nil)
	s.start()
	s.opened(1)
	s.want(s.frame(1, byeFrame(wire.Code_TOO_MANY)), "drop 1\nend")
	wantCode(t, s.m.ended, wire.Code_TOO_MANY)
}

// hasty sets how long attempts wait for a connection to a node that has none yet.
func hasty(connected ...string) func(*machineConfig) {
	return func(c *machineConfig) {
		c.hedgeDelay = func(addr string) time.Duration {
			if slices.Contains(connected, addr) {
				return 0
			}
			return max(hedgeMin, hedgeRTTs*c.book.lastRTT()) // as Client.hedgeDelay does
		}
	}
}

// TestSessionsDoNotWaitForADeadNode: the first one that is to open at a dead node goes
// to a connected one after a moment, and later ones pass the dead node over until a
// greeting beside them was answered.
func TestSessionsDoNotWaitForADeadNode(t *testing.T) {
	s := newScript(t, hasty("c:1"))
	s.want(s.start(), "dial 1 a:1 attach fresh")
	s.want(s.pass(hedgeMin-ms), "")
	s.want(s.pass(ms), lines("attempt a:1 unavailable", "drop 1", "dial 2 c:1 attach fresh"))
	s.opened(2)
	s.want(s.frame(2, attachedFrame("c", 5)), "attempt c:1 ok\nready")

	s.now += time.Minute
	greeted := 0
	for range 20 {
		next := newScript(t, hasty("c:1"))
		next.m.book, next.now = s.m.book, s.now
		did := next.start()
		if strings.Contains(did, "dial 1 a:1") {
			t.Fatalf("a session went to the dead node: %s", did)
		}
		greeted += strings.Count(did, "greet a:1")
	}
	if greeted != 1 {
		t.Errorf("the dead node was greeted %d times, beside 20 sessions", greeted)
	}
	s.m.book.health.trust("a:1")
	did := ""
	for range 3 {
		next := newScript(t, hasty("c:1"))
		next.m.book, next.now = s.m.book, s.now
		did += next.start()
	}
	if !strings.Contains(did, "dial 1 a:1") {
		t.Errorf("a node that answers again is passed over: %s", did)
	}
}

// TestDeadOwnerIsReachedThroughARelay: an owner that this client could not dial before
// is not given the time of a whole dial again.
func TestDeadOwnerIsReachedThroughARelay(t *testing.T) {
	s := newScript(t, hasty("a:1"))
	s.m.book.health.suspect("b:1", s.now)
	s.start()
	s.opened(1)
	s.want(s.frame(1, redirectFrame("b", 5)), "drop 1\ndial 2 b:1 attach fresh")
	s.want(s.pass(hedgeMin), lines("attempt b:1 unavailable", "drop 2", "dial 3 a:1 attach fresh relay=id-b"))
}

// TestReplacedNodesAreForgotten, and what replaced them is learnt, while the
// connections of a client stay as they are.
func TestReplacedNodesAreForgotten(t *testing.T) {
	b := newAddressBook([]string{"a:1"}, 0)
	b.setNodes(1, 0, testNode("a"), []*wire.NodeInfo{testNode("a"), testNode("b")})
	b.health.suspect("b:1", 10)
	if got := b.nextHello(5, "a:1"); got != "" {
		t.Errorf("%q is greeted", got)
	}
	b.health.trust("b:1")
	if got := b.nextHello(1+listAge, "b:1"); got != "b:1" {
		t.Errorf("%q is greeted for a new list", got)
	}
	if got := b.nextHello(1+listAge, "b:1"); got != "" {
		t.Errorf("%q is greeted as well", got)
	}
	b.health.suspect("a:1", listAge)
	b.setNodes(2+listAge, 0, testNode("c"), []*wire.NodeInfo{testNode("c"), testNode("d")})
	for range 8 {
		if a, fresh := b.pick(new(int), listAge); !fresh || a != "c:1" && a != "d:1" {
			t.Errorf("picked %s, fresh %v", a, fresh)
		}
	}
	// The configured address is left where no node answers.
	b.health.suspect("c:1", time.Hour)
	b.health.suspect("d:1", time.Hour)
	if a, fresh := b.pick(new(int), 2*listAge); !fresh || a != "a:1" {
		t.Errorf("picked %s, fresh %v", a, fresh)
	}
}

// TestDialPassesADeadNode checks that the first address may be a dead node's.
func TestDialPassesADeadNode(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	dead := deadAddr(t)
	dialFake(t, func(c *ClientConfig) {
		untimed(c)
		c.Addrs = append([]string{dead}, c.Addrs...)
	}, cl.nodes[0])
}

func TestAttemptDoesNotWaitForAWholeDial(t *testing.T) {
	hedged := lines("attempt a:1 unavailable", "drop 1", "dial 2 c:1 attach fresh")
	t.Run("its connection is lost before the stream opens", func(t *testing.T) {
		s := newScript(t, hasty("a:1", "c:1"))
		s.want(s.start(), "dial 1 a:1 attach fresh")
		s.want(s.pass(s.m.cfg.responseTimeout), hedged)
	})
	t.Run("in a storm", func(t *testing.T) {
		s := newScript(t, hasty("c:1"))
		s.m.storm.spread = time.Second
		s.start()
		s.want(s.pass(s.m.cfg.responseTimeout), "")
		s.want(s.pass(slowTimeouts*s.m.cfg.responseTimeout), hedged)
	})
	t.Run("another node recovers", func(t *testing.T) {
		s := newScript(t, hasty("c:1"))
		s.want(s.start(), "dial 1 a:1 attach fresh")
		s.m.book.health.suspect("b:1", s.now)
		s.m.book.health.suspect("c:1", s.now)
		s.want(s.pass(hedgeMin), "")
		s.m.book.health.trust("c:1")
		s.want(s.pass(s.m.cfg.responseTimeout), hedged)
	})
}
