package cluster

import (
	"context"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

const formerLevel = wire.FeatureLevel - 1

// beforeFinalize founds a cluster as the former release did.
func beforeFinalize(c *Config) {
	steady(c)
	c.level = formerLevel
}

func (n *testNode) featureLevel() (level uint32) {
	n.c.fsm.View(func(st *state.Reader) { level = st.FeatureLevel() })
	return level
}

// whenUnlocked repeats a step while the servers are being changed.
func whenUnlocked(t *testing.T, step func(context.Context) error) {
	t.Helper()
	var err error
	rig.Eventually(t, "no other change of the servers", func() bool {
		err = step(testCtx(t))
		return wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY
	})
	rig.Must(t, err)
}

func checkReadiness(t *testing.T, leader *testNode) (r Readiness) {
	t.Helper()
	whenUnlocked(t, func(ctx context.Context) (err error) {
		r, err = leader.c.Levels.Check(ctx)
		return err
	})
	return r
}

func TestNewValueWaitsForTheLevel(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, beforeFinalize)
	leader, _ := leaderOf(t, nodes)
	rules := &wire.AccessRules{Rules: []*wire.AccessRule{{Name: "auth-colour", Value: "blue"}}}
	wantCode := func(want wire.Code) {
		t.Helper()
		for _, n := range nodes {
			rig.Must(t, n.c.Barrier(testCtx(t)))
			_, err := n.c.group.ProposeWait(
				testCtx(t),
				&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{Access: rules}}},
			)
			if wire.CodeOf(err) != want {
				t.Errorf("at %s: %v, want %v", n.name, err, want)
			}
		}
	}
	wantCode(wire.Code_UPGRADE_NOT_FINAL)
	if r := checkReadiness(t, leader); r != (Readiness{From: formerLevel, To: wire.FeatureLevel}) {
		t.Fatalf("%+v", r)
	}
	whenUnlocked(t, leader.c.Levels.Complete)
	wantCode(wire.Code_OK)
}

func TestDifferentReplicasKeepTheWayBack(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, func(c *Config) {
		beforeFinalize(c)
		withoutOwnSnapshots(c)
	})
	leader, others := leaderOf(t, nodes)
	commitEntries(t, nodes, 3)
	others[0].divert(nodes)
	r := checkReadiness(t, leader)
	if r.HasBegun || r.Obstacle == nil || r.Obstacle.Code != wire.Code_CONDITION_FAILED ||
		!strings.Contains(r.Obstacle.Message, others[0].id.ID) {
		t.Errorf("%+v", r)
	}
	for _, n := range nodes {
		if level := n.c.record.Level(); level != formerLevel {
			t.Errorf("the check has prepared %s for level %d", n.name, level)
		}
	}
}

// The leader has prepared one follower, and has died.
func TestUpgradeThatHasBegunCompletesByItself(t *testing.T) {
	t.Parallel()
	leader, others := leaderOf(t, newCluster(t, 3, beforeFinalize))
	rig.Must(t, others[0].c.Levels.prepare(wire.FeatureLevel))
	leader.kill()
	for _, n := range others {
		rig.Timeout(testTime).Eventually(t, "the rise at "+n.name, func() bool { return n.featureLevel() == wire.FeatureLevel })
	}
	leader.mustOpen(3)
	rig.Eventually(t, "the former leader records the level", func() bool { return leader.c.record.Level() == wire.FeatureLevel })
}

func TestCompletionNeedsMajorityOfNewBuilds(t *testing.T) {
	responds, silent := serverLevel{voter: true, resp: &wire.LevelResp{Level: wire.FeatureLevel}}, serverLevel{voter: true}
	nonVoter, older := serverLevel{resp: responds.resp}, serverLevel{resp: &wire.LevelResp{Level: formerLevel}}
	for _, c := range []struct {
		servers          serverLevels
		builds, majority wire.Code
	}{
		{serverLevels{responds, responds, silent}, wire.Code_OK, wire.Code_OK},
		{serverLevels{responds, nonVoter, nonVoter, silent, silent}, wire.Code_OK, wire.Code_UNAVAILABLE},
		{serverLevels{responds, silent, older}, wire.Code_WRONG_VERSION, wire.Code_UNAVAILABLE},
		{nil, wire.Code_OK, wire.Code_UNAVAILABLE},
	} {
		builds, majority := c.servers.checkBuilds("n1"), c.servers.checkMajority()
		if wire.CodeOf(builds) != c.builds || wire.CodeOf(majority) != c.majority {
			t.Errorf("%v: %v, and %v", c.servers, builds, majority)
		}
	}
}
