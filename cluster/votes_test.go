package cluster

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// quiet keeps the autopilot from acting by itself.
func quiet(c *Config) { c.Timings.Pilot = time.Hour }

// TestNewNodeIsWellOnceItVotes: a node is started in the place of one that is lost, under
// another name. It is well once it has the vote: only then may the next voter be stopped.
func TestNewNodeIsWellOnceItVotes(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes := newCluster(t, 3, func(c *Config) { c.Alive = r.alive })
	leader, others := leaderOf(t, nodes)
	r.set(others[0].id.ID, true)
	others[0].close()
	fresh := newTestNode(t, "fresh")
	fresh.edit = func(c *Config) { c.Alive = r.alive }
	t.Cleanup(fresh.close)
	fresh.mustOpen(0, leader.addr, others[1].addr)
	rig.Eventually(t, "the new node is well", func() bool { return len(fresh.c.Faults()) == 0 })
	if v := voting(t, append(slices.Clone(nodes), fresh)); len(v) != 3 || !slices.Contains(v, "fresh") {
		t.Errorf("%v vote", v)
	}
}

// TestLeavingVoterIsSucceeded: a vote is handed on before it is given up.
func TestLeavingVoterIsSucceeded(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { steady(c); quiet(c) })
	leader, others := leaderOf(t, nodes)
	ctx := testCtx(t)
	if err := leader.c.RemoveServer(ctx, others[0].id.ID, true); err != nil {
		t.Fatal(err)
	}
	if v := voting(t, []*testNode{leader, others[1], spare}); len(v) != 3 {
		t.Errorf("%v vote after one has left", v)
	}
	if v, err := others[1].c.RequestVoteCount(ctx); err != nil || v != (Votes{}) {
		t.Errorf("%+v, %v", v, err)
	}
	// The next one has no successor.
	if err := leader.c.RemoveServer(ctx, others[1].id.ID, true); err != nil {
		t.Fatal(err)
	}
	if v, err := spare.c.RequestVoteCount(ctx); err != nil || v != (Votes{Missing: 1}) {
		t.Errorf("with two voters of three: %+v, %v", v, err)
	}
}

// TestMissingVoteIsRemembered: a cluster that was founded by one node had three voters. With
// two, a vote is missing, whichever server leads.
func TestMissingVoteIsRemembered(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 1, nil)
	for _, name := range []string{"second", "third"} {
		n := newTestNode(t, name)
		t.Cleanup(n.close)
		n.mustOpen(0, nodes[0].addr)
		nodes = append(nodes, n)
	}
	rig.Eventually(t, "three voters", func() bool { return len(voting(t, nodes)) == 3 })
	sameState(t, nodes)
	ctx := testCtx(t)
	if err := nodes[0].c.RemoveServer(ctx, nodes[2].id.ID, true); err != nil {
		t.Fatal(err)
	}
	nodes[2].close()
	for i, leader := range nodes[:2] {
		other := nodes[1-i]
		rig.Eventually(t, "a vote is missing while "+leader.name+" leads", func() bool {
			if other.c.IsLeader() {
				_ = other.c.TransferLeadership(ctx)
			}
			v, err := leader.c.RequestVoteCount(ctx)
			return err == nil && leader.c.IsLeader() && v == Votes{Missing: 1}
		})
	}
}

// TestStopWaitsForVotes: a voter does not stop while the voters change, and a node that
// stops gets no vote.
func TestStopWaitsForVotes(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { steady(c); quiet(c) })
	leader, others := leaderOf(t, nodes)
	release := holdChange(t, leader)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := others[0].c.AwaitVoterChange(ctx); err == nil {
		t.Error("it stops in the middle of a change")
	}
	release()
	if err := others[0].c.AwaitVoterChange(testCtx(t)); err != nil {
		t.Error(err)
	}
	spare.c.DeclinePromotion(true)
	if err := leader.c.PromoteToVoter(testCtx(t), spare.id.ID); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("a node that stops got a vote: %v", err)
	}
}

// TestUnheardNewNodeWaits: a leader that has not reached a new node yet does not know that
// it could vote. The node itself does.
func TestUnheardNewNodeWaits(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { steady(c); quiet(c) })
	if spare.c.expectsPromotion(&wire.VotesResp{}) {
		t.Error("a spare waits for a vote that is given")
	}
	if !spare.c.expectsPromotion(&wire.VotesResp{Open: 1}) || !spare.c.expectsPromotion(&wire.VotesResp{Silent: 1}) {
		t.Error("a new node does not wait for its vote")
	}
	if nodes[0].c.expectsPromotion(&wire.VotesResp{Open: 1}) {
		t.Error("a voter waits for a vote")
	}
}

// TestSingleVoterWaitsForTwoThatServe: neither a second node nor a third that is still starting gets a vote.
func TestSingleVoterWaitsForTwoThatServe(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 1, nil)
	first := nodes[0]
	join := func(name string, serves func() bool) {
		n := newTestNode(t, name)
		n.edit = func(c *Config) { c.Serves = serves }
		t.Cleanup(n.close)
		n.mustOpen(0, first.addr)
		waitReady(t, n)
		nodes = append(nodes, n)
		awaitLooks(t, nodes)
		if v := voting(t, nodes); len(v) != 1 {
			t.Fatalf("%v vote after the %s node has joined", v, name)
		}
	}
	join("second", nil)
	rig.Eventually(t, "the second node is ready", func() bool { return len(nodes[1].c.Faults()) == 0 })
	if err := first.c.PromoteToVoter(testCtx(t), nodes[1].id.ID); wire.CodeOf(err) != wire.Code_QUORUM_AT_RISK {
		t.Errorf("an operator promotes the second node: %v", err)
	}
	var serves atomic.Bool
	join("third", serves.Load)
	serves.Store(true)
	rig.Eventually(t, "three voters", func() bool { return len(voting(t, nodes)) == 3 })
}
