package group

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// checkToyLevel is a Config.CheckLevel for which the word "new" needs a higher level.
func checkToyLevel(cmds []*wire.Command) error {
	if slices.ContainsFunc(cmds, func(c *wire.Command) bool { return toyWord(c) == "new" }) {
		return wire.Errorf(wire.Code_UPGRADE_NOT_FINAL, "the word is new")
	}
	return nil
}

// Only one of proposer and leader runs a build that knows what is new.
func TestNoRouteLeadsPastTheLevel(t *testing.T) {
	t.Parallel()
	var checker atomic.Value // the id of that server
	checker.Store("")
	leader, followers := leaderOf(t, newToyGroup(t, 2, 2, func(cfg *Config) {
		steady(cfg)
		id := cfg.ID
		cfg.CheckLevel = func(cmds []*wire.Command) error {
			if checker.Load() != id {
				return nil
			}
			return checkToyLevel(cmds)
		}
	}))
	follower := followers[0]
	for _, c := range []struct {
		checker, proposer *toyServer
		want              wire.Code
	}{
		{leader, leader, wire.Code_UPGRADE_NOT_FINAL},
		{follower, follower, wire.Code_UPGRADE_NOT_FINAL},
		{leader, follower, wire.Code_BAD_REQUEST},
	} {
		checker.Store(c.checker.cfg.ID)
		if _, err := c.proposer.ProposeWait(testCtx(t), toyCommand("new")); wire.CodeOf(err) != c.want {
			t.Errorf("proposed by %s, and checked by %s: %v, want %v", c.proposer.cfg.ID, c.checker.cfg.ID, err, c.want)
		}
	}
	// Config.OnElected appends without the proposer.
	if _, err := leader.commitEntry(
		leader.LeaderTerm(),
		[]*wire.Command{toyCommand("new")},
	); wire.CodeOf(
		err,
	) != wire.Code_UPGRADE_NOT_FINAL {
		t.Errorf("an entry of the leader itself: %v", err)
	}
	follower.add(t, "old")
	if got := leader.toy.list(); !slices.Equal(got, []string{"old"}) {
		t.Errorf("the log has %q", got)
	}
}

func TestFollowerMayLearnOfTheRiseFirst(t *testing.T) {
	t.Parallel()
	var lagging atomic.Value // the id of the server that applies the rise after its next check
	lagging.Store("")
	leader, followers := leaderOf(t, newToyGroup(t, 2, 2, func(cfg *Config) {
		steady(cfg)
		id := cfg.ID
		cfg.CheckLevel = func(cmds []*wire.Command) error {
			if err := checkToyLevel(cmds); err != nil && lagging.CompareAndSwap(id, "") {
				return err
			}
			return nil
		}
	}))
	lagging.Store(leader.cfg.ID)
	followers[0].add(t, "new")
	if lagging.Load() != "" {
		t.Error("the leader has not checked the level")
	}
}
