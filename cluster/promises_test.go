package cluster

import (
	"runtime"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// promisesOn is a server's side of leases after a start on the stable store.
func promisesOn(t *testing.T, stable raft.StableStore, clock env.Clock, hadState bool) *Cluster {
	t.Helper()
	c := &Cluster{hadState: hadState, ctx: t.Context(), fsm: fsm.New(nil), log: &raftlog.Log{}}
	c.group = group.New(group.Config{Clock: clock}, machine{c.fsm})
	t.Cleanup(func() { rig.Must(t, c.Close()) })
	c.cfg.Clock = clock
	if err := c.openPromises(stable); err != nil {
		t.Fatal(err)
	}
	return c
}

// L2, L3: a withdrawal is on the disk before it is said and binds the next start. Where
// the disk does not say how long promises were, as that of an earlier version, nothing
// is withdrawn before T_MAX has passed.
func TestWithdrawalsSurviveARestart(t *testing.T) {
	t.Parallel()
	stable := raft.NewInmemStore()
	clock := &offsetClock{}
	c := promisesOn(t, stable, clock, false)
	if p, err := c.ReportOrWithdrawPromise(7, true); err != nil || !p.Withdrawn {
		t.Fatalf("%+v, %v", p, err)
	}
	if p, err := c.ReportOrWithdrawPromise(8, false); err != nil || p.Withdrawn || p.Left != 0 {
		t.Fatalf("%+v, %v", p, err)
	}
	c = promisesOn(t, stable, clock, true)
	if !c.OwnPromise(7).Withdrawn {
		t.Error("the withdrawal is forgotten")
	}
	r := lease.Renewal{Incarnation: 7, T: lease.TDefault}
	if code := c.promises.server.GrantRenewal(0, r, lease.Facts{Current: true, CaughtUp: true}); code != wire.Code_LEASE_WITHDRAWN {
		t.Errorf("a renewal is answered %v", code)
	}
	p, err := c.ReportOrWithdrawPromise(8, true)
	if err != nil || p.Withdrawn || !p.Quiet || p.Left > lease.TMax || p.Left < lease.TMax-time.Minute {
		t.Errorf("right after a restart: %+v, %v", p, err)
	}
}

// stoppedClock shows what a test sets.
type stoppedClock struct {
	env.OSClock
	now time.Duration
}

func (c *stoppedClock) Now() time.Duration  { return c.now }
func (c *stoppedClock) Boot() time.Duration { return c.now }

// updateBounds returns once what a renewal of length t calls for is written.
func updateBounds(c *Cluster, t time.Duration) {
	c.updateLeaseBounds(env.BootTime(c.cfg.Clock), t)
	for writing := true; writing; runtime.Gosched() {
		c.promises.mu.Lock()
		writing = c.promises.binding
		c.promises.mu.Unlock()
	}
}

// renew asks c for a promise of length t until it has made one.
func renew(t *testing.T, c *Cluster, incarnation uint64, length time.Duration) {
	t.Helper()
	now := env.BootTime(c.cfg.Clock)
	r := lease.Renewal{Incarnation: incarnation, T: length}
	for range 2 {
		c.promises.mu.Lock()
		code := c.promises.server.GrantRenewal(now, r, lease.Facts{Current: true, CaughtUp: true})
		c.promises.mu.Unlock()
		if code == wire.Code_OK {
			return
		}
		updateBounds(c, length)
	}
	t.Fatalf("no promise of %v", length)
}

// L6: a renewal that has waited in a queue for seconds gets no promise.
func TestAbandonedRenewalIsDenied(t *testing.T) {
	t.Parallel()
	clock := &stoppedClock{now: time.Hour}
	c := promisesOn(t, raft.NewInmemStore(), clock, false)
	r := lease.Renewal{Incarnation: 7, T: lease.TDefault}
	c.isAbandoned(r)
	clock.now += 2 * lease.TDefault
	if g := c.GrantRenewal("worker", r); g.Code != wire.Code_UNAVAILABLE {
		t.Errorf("the response is %v", g.Code)
	}
}

// L3: a server that starts again waits for as long as its promises were, not for the
// longest that any could be; and for no longer than those that it makes now.
func TestRestartWaitsForWhatItPromised(t *testing.T) {
	t.Parallel()
	stable := raft.NewInmemStore()
	clock := &stoppedClock{now: time.Hour}
	quiet := func() time.Duration {
		p, err := promisesOn(t, stable, clock, true).ReportOrWithdrawPromise(8, false)
		if err != nil {
			t.Fatal(err)
		}
		return p.Left
	}
	c := promisesOn(t, stable, clock, false)
	renew(t, c, 7, 3*time.Second)
	if d := quiet(); d != 3*time.Second {
		t.Fatalf("after promises of 3 s it waits for %v", d)
	}
	updateBounds(c, time.Second)
	if d := quiet(); d != 3*time.Second {
		t.Fatalf("a promise of 3 s runs, and it waits for %v", d)
	}
	clock.now += 3 * time.Second
	updateBounds(c, time.Second)
	if d := quiet(); d != time.Second {
		t.Fatalf("the promises of 3 s have run out, and it waits for %v", d)
	}
}

// A promise that is longer than the disk says is not made.
func TestBoundIsWrittenFirst(t *testing.T) {
	t.Parallel()
	c := promisesOn(t, failingStable{raft.NewInmemStore()}, &offsetClock{}, false)
	for range 2 {
		now := env.BootTime(c.cfg.Clock)
		code := c.promises.server.GrantRenewal(
			now,
			lease.Renewal{Incarnation: 7, T: time.Second},
			lease.Facts{Current: true, CaughtUp: true},
		)
		if code != wire.Code_LEASE_BEHIND {
			t.Fatalf("a renewal is answered %v", code)
		}
		updateBounds(c, time.Second)
	}
}

// failingStable writes nothing.
type failingStable struct{ raft.StableStore }

func (failingStable) Set([]byte, []byte) error { return raft.ErrRaftShutdown }

// A withdrawal that cannot be written is not said.
func TestWithdrawalIsWrittenFirst(t *testing.T) {
	t.Parallel()
	c := promisesOn(t, failingStable{raft.NewInmemStore()}, &offsetClock{}, false)
	for range 2 { // nor the second time, when it is known in memory
		if _, err := c.ReportOrWithdrawPromise(7, true); err == nil {
			t.Fatal("a withdrawal was said that is not on the disk")
		}
	}
	if _, err := c.ReportOrWithdrawPromise(7, false); err == nil {
		t.Fatal("nor may a plain question report it")
	}
}

// TestWithdrawalsAreForgotten: each crash of a worker may end in a withdrawal. What the disk
// holds of them does not grow with their number.
func TestWithdrawalsAreForgotten(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil)[0]
	for _, id := range []string{"a", "b", "c", "d"} {
		w := register(t, n, id)
		if p, err := n.c.ReportOrWithdrawPromise(w.owner.GetIncarnation(), true); err != nil || !p.Withdrawn {
			t.Fatalf("%+v, %v", p, err)
		}
		if res := mustPropose(t, n, w.fence(n)); res.GetCode() != wire.Code_OK {
			t.Fatal(res)
		}
	}
	if held := len(n.c.promises.synced); held != 1 {
		t.Errorf("the disk holds %d withdrawals, one of which matters", held)
	}
}
