package client

import (
	"bytes"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// outage is an attached session whose owner is lost. answer says what comes of each
// attempt from then on.
func outage(t *testing.T, s *script, answer func(addr string) error) (out string) {
	t.Helper()
	out = s.lost(1)
	for range 200 {
		r := s.m.lookup.attempt
		switch {
		case s.m.ended != nil:
			return out
		case r == nil:
			out = s.pass(max(s.m.out.due-s.now, ms))
			continue
		}
		err := answer(r.addr)
		if bye, ok := err.(byeError); ok {
			s.opened(r.id)
			f := byeFrame(bye.why.Code)
			if err == errSuccessor {
				f.GetBye().ClusterId = successorID
			}
			out = s.frame(r.id, f)
			continue
		}
		s.m.handleLost(s.now, r.id, err, false)
		out = s.trace()
	}
	return out
}

// byeError is an answer that a node gives in a Bye frame.
type byeError struct{ why *wire.Error }

func (e byeError) Error() string { return e.why.Error() }

var (
	errForeignNode = byeError{why: wire.Errorf(wire.Code_WRONG_CLUSTER, "another cluster")}
	errSuccessor   = byeError{why: wire.Errorf(wire.Code_WRONG_CLUSTER, "a cluster that was restored")}
	errSilent      = wire.Errorf(wire.Code_UNAVAILABLE, "no answer")
)

// The cluster was restored, or an empty one began at its addresses: the session ends,
// and says why.
func TestSessionEndsWithItsCluster(t *testing.T) {
	s := attached(t)
	began := s.now
	outage(t, s, func(string) error { return errForeignNode })
	if wire.CodeOf(s.m.ended) != wire.Code_WRONG_CLUSTER || s.now-began > 10*time.Second {
		t.Errorf("after %v the session has ended with %v", s.now-began, s.m.ended)
	}
	// Also if the new cluster has certificates of its own.
	s = attached(t)
	refusal := wire.Errorf(wire.Code_NOT_AUTHORISED, "the other end could not be authenticated")
	outage(t, s, func(string) error { return refusal.WithCause(x509.UnknownAuthorityError{}) })
	if wire.CodeOf(s.m.ended) != wire.Code_NOT_AUTHORISED {
		t.Errorf("the session has ended with %v", s.m.ended)
	}
	// Also if requests had made the client leave the owner before.
	s = attached(t)
	s.write("w")
	s.pass(time.Second)
	outage(t, s, func(string) error { return errForeignNode })
	if wire.CodeOf(s.m.ended) != wire.Code_WRONG_CLUSTER {
		t.Errorf("the session has ended with %v", s.m.ended)
	}
}

var (
	formerID    = bytes.Repeat([]byte{1}, wire.IDBytes)
	successorID = wire.RecoveredClusterID(bytes.Repeat([]byte{2}, wire.IDBytes), formerID, time.Unix(0, 0))
)

// The cluster was restored, and one of its nodes is at an address that the client knows. A session
// that was attached ends, since the latest writes may be missing. What the application opens goes on.
func TestRestoredCluster(t *testing.T) {
	client := formerID
	script := func() *script {
		client = formerID
		return newScript(t, func(cfg *machineConfig) {
			cfg.cluster, cfg.adoptCluster = func() []byte { return client }, func(id []byte) { client = id }
		})
	}
	answer := func(addr string) error {
		if addr == "b:1" {
			return errSuccessor
		}
		return errSilent
	}
	s := script()
	s.start()
	s.opened(1)
	f := attachedFrame("a", 5)
	f.GetAttached().ClusterId = formerID
	s.frame(1, f)
	began := s.now
	outage(t, s, answer)
	// While the former cluster may be choosing a new owner, the session goes on.
	if took := s.now - began; wire.CodeOf(s.m.ended) != wire.Code_WRONG_CLUSTER || took < 3*time.Second || took > 10*time.Second ||
		!bytes.Equal(client, successorID) {
		t.Errorf("after %v the session has ended with %v, the client's cluster is %x", s.now-began, s.m.ended, client)
	}
	// A session that another one's end has left behind does not move to the new cluster.
	if !bytes.Equal(s.m.clusterID(), formerID) {
		t.Error("an attached session has another cluster")
	}

	s = script()
	s.start()
	next := ""
	outage(t, s, func(addr string) error {
		if next == "" && bytes.Equal(client, successorID) {
			next = addr
		}
		return answer(addr)
	})
	if next != "b:1" || s.m.ended != nil {
		t.Errorf("a session that is resumed has ended with %v, or goes to %q instead of the new cluster", s.m.ended, next)
	}
}

// While the session may live, no node of another cluster ends it.
func TestForeignNodesEndNoLivingSession(t *testing.T) {
	starting := byeError{why: wire.Errorf(wire.Code_UNAVAILABLE, "not registered yet")}
	expired := wire.Errorf(wire.Code_NOT_AUTHORISED, "the certificate has run out")
	for name, answer := range map[string]func(addr string) error{
		"one wrong node, and a partition": func(addr string) error {
			if addr == "b:1" {
				return errForeignNode
			}
			return errSilent
		},
		"two wrong nodes, and one that starts": func(addr string) error {
			if addr == "b:1" {
				return starting
			}
			return errForeignNode
		},
		"certificates that have run out": func(string) error { return expired },
	} {
		s := attached(t)
		out := outage(t, s, answer)
		if s.m.ended != nil {
			t.Errorf("%s: the session has ended with %v:\n%s", name, s.m.ended, out)
		}
	}
	// An address that is another cluster's for a moment.
	s := attached(t)
	answers := 0
	outage(t, s, func(string) error {
		if answers++; answers > 6 {
			return errSilent
		}
		return errForeignNode
	})
	if s.m.ended != nil {
		t.Errorf("the session has ended with %v", s.m.ended)
	}
}

// Where some addresses answer for another cluster and the others never again, the session
// is over when it has certainly expired.
func TestSessionEndsWithItsTTLAmongForeignNodes(t *testing.T) {
	s := newScript(t, nil)
	s.start()
	s.opened(1)
	f := attachedFrame("a", 5)
	f.GetAttached().TtlUs = uint64(time.Minute / time.Microsecond)
	s.frame(1, f)
	answer := func(addr string) error {
		if addr == "b:1" {
			return errForeignNode
		}
		return errSilent
	}
	outage(t, s, answer)
	if s.m.ended != nil {
		t.Fatalf("the session has ended with %v after %v", s.m.ended, s.now)
	}
	s.now += time.Minute + expiredAfter
	for range 20 {
		if r := s.m.lookup.attempt; r != nil && s.m.ended == nil {
			s.m.handleLost(s.now, r.id, map[bool]error{true: errForeignNode.why, false: errSilent}[r.addr == "b:1"], false)
		}
		s.pass(time.Second)
	}
	if wire.CodeOf(s.m.ended) != wire.Code_WRONG_CLUSTER {
		t.Errorf("the session has ended with %v", s.m.ended)
	}
}

// A client that only listens learns of a gap when it is attached again, once.
func TestGapIsReportedWhenAttachedAgain(t *testing.T) {
	s := newScript(t, nil)
	s.start()
	s.opened(1)
	first := attachedWith(5, 3)
	first.GetAttached().PushFirst = 3
	s.frame(1, first)
	s.frame(1, pushFrame(3, 5))
	again := func(epoch, first uint64) string {
		f := attachedWith(epoch, 9)
		f.GetAttached().PushFirst = first
		return s.frame(1, f)
	}
	for _, step := range []struct{ got, want string }{
		{again(6, 4), ""},
		{again(7, 7), "gap 4 to 6"},
		{again(8, 7), ""},
		{again(9, 9), "gap 7 to 8"},
		{s.frame(1, pushFrame(9, 9)), "push 9"},
		{s.frame(1, pushFrame(12, 9)), "gap 10 to 11\npush 12"},
	} {
		var got []string
		for line := range strings.SplitSeq(step.got, "\n") {
			if strings.HasPrefix(line, "gap") || strings.HasPrefix(line, "push") {
				got = append(got, line)
			}
		}
		s.want(strings.Join(got, "\n"), step.want)
	}
}

// A node of the restored cluster is asked before those of the former, which do not answer.
func TestRestoredNodeIsWell(t *testing.T) {
	cl := newFakeCluster(t, 1, func(c *rpcnet.ServerConfig) { c.ClusterID = func() []byte { return successorID } })
	c := dialFake(t, untimed, cl.nodes[0])
	c.adoptCluster(formerID) // as if it had been dialled before
	addr := cl.nodes[0].addr()
	c.book.health.suspect(addr, time.Hour)
	c.probeNode(addr)
	if c.book.health.get(addr, 0) != healthy {
		t.Error("the client takes the node for dead")
	}
}
