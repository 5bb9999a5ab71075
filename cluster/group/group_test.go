package group

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// Every server can propose, also after a leadership transfer and after the loss of the
// leader, and all servers apply the same commands in the same order.
func TestReplicatesToyMachine(t *testing.T) {
	t.Parallel()
	servers := newToyGroup(t, 3, 3, nil)
	var want []string
	round := func(name string, servers []*toyServer) {
		for _, s := range servers {
			want = append(want, name+s.cfg.ID)
			s.add(t, name+s.cfg.ID)
		}
		for _, s := range servers {
			rig.Must(t, s.Barrier(testCtx(t)))
			if got := s.toy.list(); !slices.Equal(got, want) {
				t.Fatalf("%s: server %s has %q, want %q", name, s.cfg.ID, got, want)
			}
		}
	}
	round("first", servers)
	rig.Eventually(t, "a leadership transfer", func() bool {
		leader, _ := leaderOf(t, servers)
		return leader.TransferLeadership(testCtx(t)) == nil
	})
	round("transferred", servers)
	leader, others := leaderOf(t, servers)
	leader.stop()
	round("elected", others)
	if _, err := others[0].ProposeWait(testCtx(t), &wire.Command{}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("invalid command: got %v, want BAD_REQUEST", err)
	}
}

func TestFollowersBuildNoResults(t *testing.T) {
	t.Parallel()
	servers := newToyGroup(t, 3, 3, nil)
	_, followers := leaderOf(t, servers)
	followers[0].add(t, "word")
	skipping := 0
	for _, s := range servers {
		rig.Must(t, s.Barrier(testCtx(t)))
		if s.toy.skipped.Load() {
			skipping++
		}
	}
	if skipping < len(followers) {
		t.Errorf("%d servers have applied an entry without results, want %d", skipping, len(followers))
	}
}

// A server joins without a vote, and gets a vote from the autopilot.
func TestNewServerGetsMissingVote(t *testing.T) {
	t.Parallel()
	servers := newToyGroup(t, 2, 1, func(cfg *Config) { cfg.TargetVoters = 2 })
	first, second := servers[0], servers[1]
	first.add(t, "early")
	voters := first.Voters()
	rig.Must(t, voters.WithChangeLock(func() error { return voters.AddOrRelocateServer(testCtx(t), second.cfg.ID, second.cfg.Advertise) }))
	rig.Eventually(t, "two voters", func() bool { return len(second.VoterConfigs().Applied.Voters) == 2 })
	if got := second.toy.list(); !slices.Equal(got, []string{"early"}) {
		t.Errorf("the new server has %q", got)
	}
}

// bootClock is the system's clock with a boot-time clock that a test sets.
type bootClock struct {
	env.OSClock
	boot atomic.Int64
}

func (c *bootClock) Boot() time.Duration { return time.Duration(c.boot.Load()) }

// A leader that is cut off reads from memory until its lease ends, and cannot renew the lease.
func TestReadLeaseEnds(t *testing.T) {
	t.Parallel()
	clock := &bootClock{}
	leader, _ := leaderOf(t, newToyGroup(t, 3, 3, func(cfg *Config) {
		steady(cfg)
		cfg.Clock = clock
	}))
	leader.add(t, "word")
	term := leader.LeaderTerm()
	if !leader.ConfirmRead(testCtx(t), term, "", 0) {
		t.Fatal("the leader is not confirmed")
	}
	leader.trans.SetIsolated(true)
	leader.cfg.Peers.Close()
	clock.boot.Add(int64(leaderLeaseTime * 3 / 4))
	if !leader.CheckAndRenewLease(term) {
		t.Error("the lease has ended early")
	}
	rig.Eventually(t, "the end of the renewal", func() bool { return !term.lease.renewed.Load() })
	clock.boot.Add(int64(leaderLeaseTime / 4))
	if leader.CheckAndRenewLease(term) {
		t.Error("the lease holds after its time")
	}
}
