package cli

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// count is what the callers of one session have received.
type count struct {
	acked atomic.Int64
	epoch atomic.Uint64 // the highest that any answer was of
}

// TestPausedWorker: a node is stopped past its failover, the leader too, with
// calls on their way to it, and goes on. Its clients are served by others
// meanwhile; what it answers when it wakes is ignored, and what it would write
// refused: every call counts once, no answer is of an earlier epoch or an earlier
// state than one before it. It comes back by itself as a new incarnation.
func TestPausedWorker(t *testing.T) {
	f := testCluster(t)
	for _, who := range []string{"follower", "leader"} {
		var n *localcluster.Node
		rig.Eventually(t, "a "+who, func() bool {
			st, err := f.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			n = f.Node(st.Leader) // none during an election
			if n != nil && who == "follower" {
				n = f.Nodes[(slices.Index(f.Nodes, n)+1)%localcluster.Size]
			}
			return n != nil
		})
		pauseOwner(t, f, n)
	}
}

// TestPauseOfAllNodesChangesNothing: a host that is overbooked stops all its processes at once.
func TestPauseOfAllNodesChangesNothing(t *testing.T) {
	const pause = 1200 * time.Millisecond // more than a hung leader gets
	f := testCluster(t, "--profile", "lan")
	before, err := f.Status(t.Context())
	rig.Must(t, err)
	for range 3 {
		for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT} {
			for _, n := range f.Nodes {
				rig.Must(t, n.Process.Signal(signal))
			}
			time.Sleep(pause)
		}
	}
	after, err := f.Status(t.Context())
	rig.Must(t, err)
	if after.Term != before.Term || after.Detection.Fences != before.Detection.Fences {
		t.Errorf("the pauses have cost %d terms and %d fences", after.Term-before.Term, after.Detection.Fences-before.Detection.Fences)
	}
	if log := f.Nodes[0].Process.Tail(100); !strings.Contains(log, "this process did not run") {
		t.Errorf("the log does not mention the pauses:\n%s", log)
	}
}

func pauseOwner(t *testing.T, f *localcluster.Cluster, n *localcluster.Node) {
	before := incarnation(t, f, n.Name)
	c, err := baton.Dial(
		t.Context(),
		baton.ClientConfig{Addrs: f.UserAddrs(slices.Index(f.Nodes, n)), PKI: f.PKI},
	) // n first: no second dial
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	s, err := c.Open(t.Context(), baton.OpenOptions{ID: "of-" + n.Name, Node: n.Name})
	if err != nil {
		t.Fatal(err)
	}
	if s.Owner().Name != n.Name {
		t.Fatalf("the session is at %s, not at %s", s.Owner().Name, n.Name)
	}
	var told count
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() { told.call(t, ctx, s) })
		callers.Go(func() { told.read(t, ctx, s) })
	}
	rig.Eventually(t, "calls are under way", func() bool { return told.acked.Load() > 20 })
	was := told.epoch.Load()

	if err := n.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	f.SetUnreachable(n.Name, true)
	rig.Eventually(t, "another node serves the session", func() bool { return told.epoch.Load() > was && s.Owner().Name != n.Name })
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	f.SetUnreachable(n.Name, false)
	awaitNode(t, f, n.Name, "it is back as a new incarnation", func(s admin.NodeStatus) bool {
		return s.Reachable && s.State == "active" && s.Incarnation > before
	})
	more := told.acked.Load() + 20
	rig.Eventually(t, "calls go on", func() bool { return told.acked.Load() > more })
	stop()
	callers.Wait()
	v, err := s.Get(t.Context(), "n", baton.Confirmed)
	if err != nil || string(v.Value) != formatInt(told.acked.Load()) {
		t.Errorf("%q in the end, %d were acknowledged (%v)", v.Value, told.acked.Load(), err)
	}
	if s.Epoch() <= was {
		t.Errorf("epoch %d in the end, %d before", s.Epoch(), was)
	}
	if n.Process.Ended() {
		t.Errorf("the node has ended: %s", n.Process.Tail(5))
	}
	var r result
	rig.Eventually(t, "it can ask the others", func() bool { // it has just woken
		r = runBaton(map[string]string{"BATON_ADDR": n.Mgmt, "BATON_PKI": f.PKI}, "", "verify")
		return r.code != exitNoCluster
	})
	if r.code != exitOK {
		t.Errorf("verify: %s%s", r.stdout, r.stderr)
	}
}

// call adds one again and again. Each call that has begun is waited for.
func (c *count) call(t *testing.T, ctx context.Context, s *baton.Session) {
	for ctx.Err() == nil {
		_, r, err := s.Incr(t.Context(), "n", 1)
		if err != nil {
			t.Errorf("a call failed: %v", err)
			return
		}
		c.acked.Add(1)
		c.saw(r.Epoch)
	}
}

// read looks again and again. What was acknowledged before it began, it sees.
func (c *count) read(t *testing.T, ctx context.Context, s *baton.Session) {
	for ctx.Err() == nil {
		least, epoch := c.acked.Load(), c.epoch.Load()
		v, err := s.Get(t.Context(), "n")
		if err != nil {
			t.Errorf("a read failed: %v", err)
			return
		}
		if got, _ := strconv.ParseInt(string(v.Value), 10, 64); got < least || v.Epoch < epoch {
			t.Errorf("read %d in epoch %d (leased: %v) after %d in epoch %d", got, v.Epoch, v.Leased, least, epoch)
			return
		}
		c.saw(v.Epoch)
	}
}

func (c *count) saw(epoch uint64) {
	for {
		old := c.epoch.Load()
		if epoch <= old || c.epoch.CompareAndSwap(old, epoch) {
			return
		}
	}
}
