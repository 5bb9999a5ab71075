package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLogTimeAcrossTransfers: a new leader does not lose the time that it took the followers to
// learn of the last commit.
func TestLogTimeAcrossTransfers(t *testing.T) {
	const jump = 6 * time.Second
	clock := &jumpClock{}
	nodes := newCluster(t, 3, func(c *Config) {
		steady(c)
		c.Clock, c.Timings.Commit = clock, time.Hour
	})
	leader, others := leaderOf(t, nodes)
	ctx := testCtx(t)
	for range 2 {
		clock.ahead.Add(int64(jump))
		_, err := leader.c.ProposeWait(ctx, tick())
		rig.Must(t, err)
		for _, n := range others {
			rig.Eventually(t, "the entry arrives", func() bool { return n.c.group.Raft().LastIndex() == leader.c.group.Raft().LastIndex() })
		}
		clock.ahead.Add(int64(jump)) // before the followers apply it
		before := leader.c.LogTimeUS()
		rig.Must(t, leader.c.TransferLeadership(ctx))
		rig.Eventually(t, "the former leader follows", func() bool { return !leader.c.IsLeader() })
		leader, others = leaderOf(t, nodes)
		if after := leader.c.LogTimeUS(); after+uint64((jump-time.Second).Microseconds()) < before {
			t.Errorf("log time fell by %d µs", before-after)
		}
	}
}

// jumpClock is the system's clock, which a test can put ahead. Timers do not notice.
type jumpClock struct {
	env.OSClock
	ahead atomic.Int64
}

func (c *jumpClock) Now() time.Duration { return c.OSClock.Now() + time.Duration(c.ahead.Load()) }

// TestElectionsTakeLogTime: log time goes on while there is no leader for a moment.
func TestElectionsTakeLogTime(t *testing.T) {
	nodes := newCluster(t, 3, func(c *Config) {
		c.Timings.Heartbeat, c.Timings.Election, c.Timings.Lease = 1200*time.Millisecond, 1200*time.Millisecond, 1200*time.Millisecond
	})
	leader, others := leaderOf(t, nodes)
	ctx := testCtx(t)
	if err := others[0].c.Barrier(ctx); err != nil {
		t.Fatal(err)
	}
	at := leader.c.LogTimeUS()
	began := time.Now()
	// The next leader applies this entry only after its election.
	tick := &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}}
	if _, err := leader.c.ProposeWait(ctx, tick); err != nil {
		t.Fatal(err)
	}
	leader.kill()
	next, _ := leaderOf(t, others)
	took := time.Since(began)
	if logged := time.Duration(next.c.LogTimeUS()-at) * time.Microsecond; took-logged > time.Second {
		t.Errorf("%v of log time have passed in %v", logged, took)
	}
}
