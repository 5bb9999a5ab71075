package cluster

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// rumour is gossip in a test: all nodes are alive but those named.
type rumour struct {
	mu   sync.Mutex
	dead map[string]bool
}

func (r *rumour) alive(id string) (alive, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.dead[id], true
}

func (r *rumour) set(id string, dead bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.dead == nil {
		r.dead = map[string]bool{}
	}
	r.dead[id] = dead
}

// votes says who votes, by name, in the leader's configuration.
func votes(t *testing.T, nodes []*testNode) map[string]bool {
	t.Helper()
	leader, _ := leaderOf(t, nodes)
	out := map[string]bool{}
	for _, s := range leader.c.Servers() {
		for _, n := range nodes {
			if n.id.ID == s.ID {
				out[n.name] = s.Voter
			}
		}
	}
	return out
}

func voting(t *testing.T, nodes []*testNode) []string {
	t.Helper()
	v := votes(t, nodes)
	maps.DeleteFunc(v, func(_ string, v bool) bool { return !v })
	return slices.Sorted(maps.Keys(v))
}

// withSpare is three voters and a node that follows.
func withSpare(t *testing.T, r *rumour, edit func(*Config)) (nodes []*testNode, spare *testNode) {
	t.Helper()
	all := func(c *Config) {
		c.Alive, c.ReplaceAfter = r.alive, -1
		if edit != nil {
			edit(c)
		}
	}
	nodes = newCluster(t, 3, all)
	spare = newTestNode(t, "spare")
	spare.edit = all
	t.Cleanup(spare.close)
	spare.mustOpen(0, nodes[0].addr)
	waitReady(t, spare)
	return nodes, spare
}

// awaitLooks waits until the autopilot has looked at the servers several times,
// under any leader.
func awaitLooks(t *testing.T, nodes []*testNode) {
	t.Helper()
	looks := func() (sum uint64) {
		for _, n := range nodes {
			if n.c != nil {
				sum += n.c.group.Voters().AutopilotRounds()
			}
		}
		return sum
	}
	before := looks()
	rig.Eventually(t, "some looks", func() bool { return looks() > before+20 })
}

// TestJoinersLearnBeforeTheyVote grows a cluster of one. Each newcomer is seen to
// follow, and votes once it has what there is.
func TestJoinersLearnBeforeTheyVote(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 1, nil)
	for range 200 {
		if _, err := nodes[0].c.ProposeWait(testCtx(t), tick()); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"second", "third"} {
		n := newTestNode(t, name)
		t.Cleanup(n.close)
		n.mustOpen(0, nodes[0].addr)
		nodes = append(nodes, n)
	}
	rig.Eventually(t, "three voters", func() bool { return len(voting(t, nodes)) == 3 })
	sameState(t, nodes) // the others have heard of it
	for _, n := range nodes[1:] {
		var first []string
		for i := uint64(1); i <= nodes[0].c.group.Raft().LastIndex() && first == nil; i++ {
			first = configurationWith(t, n.c.log, i, n.id.ID)
		}
		if len(first) == 0 || slices.Contains(first, n.id.ID) {
			t.Errorf("%s voted as soon as it joined: %v", n.name, first)
		}
	}
}

// TestReplaceVoter moves a vote under load: the live voter's, then a dead one's.
func TestReplaceVoter(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, steady)
	w := register(t, nodes[0], "worker")
	ctx := testCtx(t)
	all := append(slices.Clone(nodes), spare)
	leader, others := leaderOf(t, nodes)
	load := startLoad(t, w, []*testNode{leader}, "l")
	load.reach(50)
	replacement, err := leader.c.ReplaceVoter(ctx, others[0].id.ID, "")
	if err != nil || replacement != spare.id.ID {
		t.Fatalf("%s, %v", replacement, err)
	}
	if v := votes(t, all); v[others[0].name] || !v["spare"] || len(voting(t, all)) != 3 {
		t.Errorf("%v", v)
	}
	load.reach(load.settled.Load() + 50)
	// Now it is the spare. One of the voters dies.
	dead := others[1]
	r.set(dead.id.ID, true)
	dead.close()
	if replacement, err = leader.c.ReplaceVoter(ctx, dead.id.ID, others[0].id.ID); err != nil || replacement != others[0].id.ID {
		t.Fatalf("%s, %v", replacement, err)
	}
	if err := leader.c.RemoveServer(ctx, dead.id.ID, false); err != nil {
		t.Fatal(err)
	}
	if v := votes(t, all); len(v) != 3 || len(voting(t, all)) != 3 {
		t.Errorf("%v", v)
	}
	load.reach(load.settled.Load() + 50)
	load.stopAndCheck()
	sameState(t, []*testNode{leader, others[0], spare})
	// The removed server returns with its data, and joins without a vote. It knows only the address of a follower.
	r.set(dead.id.ID, false)
	dead.mustOpen(3, spare.addr)
	waitReady(t, dead)
	sameState(t, all)
	if v := votes(t, all); len(v) != 4 || v[dead.name] {
		t.Errorf("after its return: %v", v)
	}
}

// demote takes a server's vote.
func demote(ctx context.Context, leader *testNode, id string) error {
	return leader.c.group.Voters().WithChangeLock(func() error { return leader.c.group.Voters().Demote(ctx, id) })
}

// TestInterruptedReplace: the leader of a replacement was lost after it had given the new
// voter its vote. The operator's next try ends it.
func TestInterruptedReplace(t *testing.T) {
	t.Parallel()
	for _, named := range []bool{true, false} {
		var r rumour
		nodes, spare := withSpare(t, &r, steady)
		leader, others := leaderOf(t, nodes)
		ctx := testCtx(t)
		rig.Must(t, leader.c.PromoteToVoter(ctx, spare.id.ID))
		with := ""
		if named {
			with = spare.id.ID
		}
		if _, err := leader.c.ReplaceVoter(ctx, others[0].id.ID, with); err != nil {
			t.Errorf("named %v: %v", named, err)
		}
		if v := voting(t, append(nodes, spare)); len(v) != 3 || slices.Contains(v, others[0].name) {
			t.Errorf("named %v: %v vote", named, v)
		}
	}
}

// TestSurplusVoterDies: of four voters one dies, and no server is there to take its vote.
// It loses that all the same, as the other three then tolerate another death.
func TestSurplusVoterDies(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { c.ReplaceAfter = time.Millisecond })
	leader, others := leaderOf(t, nodes)
	rig.Must(t, leader.c.PromoteToVoter(testCtx(t), spare.id.ID))
	r.set(others[0].id.ID, true)
	others[0].close()
	rig.Eventually(t, "three voters", func() bool { return len(voting(t, append(nodes, spare))) == 3 })
	if v := voting(t, append(nodes, spare)); slices.Contains(v, others[0].name) {
		t.Errorf("%v vote", v)
	}
}

// TestDeathThatGossipMissed: a voter has died a moment ago, and gossip holds it for alive.
// If another one left now, nothing could be committed any more.
func TestDeathThatGossipMissed(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes := newCluster(t, 3, func(c *Config) {
		steady(c)
		c.Alive, c.ReplaceAfter = r.alive, -1
	})
	leader, others := leaderOf(t, nodes)
	others[0].close()
	ctx := testCtx(t)
	if err := leader.c.RemoveServer(ctx, others[1].id.ID, true); wire.CodeOf(err) != wire.Code_QUORUM_AT_RISK {
		t.Errorf("the last but one leaves: %v", err)
	}
	if _, err := leader.c.ProposeWait(ctx, tick()); err != nil {
		t.Errorf("a write after that: %v", err)
	}
}

// TestMovingVoteIsNotKept: while a vote moves from one server to another, both vote. The
// autopilot may look then, and must not restore a fourth voter afterwards.
func TestMovingVoteIsNotKept(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, steady)
	leader, others := leaderOf(t, nodes)
	ctx := testCtx(t)
	if err := leader.c.PromoteToVoter(ctx, spare.id.ID); err != nil {
		t.Fatal(err)
	}
	awaitLooks(t, nodes)
	if err := demote(ctx, leader, others[0].id.ID); err != nil {
		t.Fatal(err)
	}
	awaitLooks(t, nodes)
	if v := voting(t, append(nodes, spare)); len(v) != 3 || slices.Contains(v, others[0].name) {
		t.Errorf("%v vote", v)
	}
}

// TestChangesThatAreRefused: none may cost the quorum, take the leader's vote, or
// come beside another.
func TestChangesThatAreRefused(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) {
		steady(c)
		c.Voter = c.Name != "spare"
	})
	leader, others := leaderOf(t, nodes)
	ctx := testCtx(t)
	check := func(what string, err error, want wire.Code) {
		t.Helper()
		if wire.CodeOf(err) != want {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	before := votes(t, append(nodes, spare))
	check("promote one that does not want to", leader.c.PromoteToVoter(ctx, spare.id.ID), wire.Code_BAD_REQUEST)
	check("promote an unknown node", leader.c.PromoteToVoter(ctx, "nobody"), wire.Code_UNKNOWN_SERVER)
	check("promote a voter", leader.c.PromoteToVoter(ctx, others[0].id.ID), wire.Code_OK)
	check("demote a follower", demote(ctx, leader, spare.id.ID), wire.Code_OK)
	check("demote the leader", demote(ctx, leader, leader.id.ID), wire.Code_BAD_REQUEST)
	check("remove the leader", leader.c.RemoveServer(ctx, leader.id.ID, true), wire.Code_BAD_REQUEST)
	check("remove one that runs", leader.c.RemoveServer(ctx, others[0].id.ID, false), wire.Code_BAD_REQUEST)
	check("remove an unknown node", leader.c.RemoveServer(ctx, "nobody", false), wire.Code_OK)
	check("on a follower", others[0].c.PromoteToVoter(ctx, spare.id.ID), wire.Code_NOT_LEADER)
	_, err := leader.c.ReplaceVoter(ctx, others[0].id.ID, "")
	check("replace without a spare", err, wire.Code_NO_TARGET)
	_, err = leader.c.ReplaceVoter(ctx, leader.id.ID, "")
	check("replace the leader", err, wire.Code_BAD_REQUEST)
	_, err = leader.c.ReplaceVoter(ctx, spare.id.ID, "")
	check("replace a follower", err, wire.Code_BAD_REQUEST)
	_, err = leader.c.ReplaceVoter(ctx, others[0].id.ID, others[1].id.ID)
	check("replace by a voter", err, wire.Code_BAD_REQUEST)

	release := holdChange(t, leader)
	check("beside another change", demote(ctx, leader, others[0].id.ID), wire.Code_CHANGE_UNDER_WAY)
	release()

	// One of three is dead, so the other may not go.
	r.set(others[0].id.ID, true)
	check("demote the last but one", demote(ctx, leader, others[1].id.ID), wire.Code_QUORUM_AT_RISK)
	check("leave as the last but one", leader.c.RemoveServer(ctx, others[1].id.ID, true), wire.Code_QUORUM_AT_RISK)
	if after := votes(t, append(nodes, spare)); !maps.Equal(before, after) {
		t.Errorf("a refused change changed %v to %v", before, after)
	}
	check("demote the dead one", demote(ctx, leader, others[0].id.ID), wire.Code_OK)
}

// TestAutopilotReplacesTheDead: a voter that has been dead for long enough, and
// does not answer, loses its vote to a spare; when it comes back it follows.
func TestAutopilotReplacesTheDead(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { c.ReplaceAfter = 50 * time.Millisecond })
	_, others := leaderOf(t, nodes)
	all := append(slices.Clone(nodes), spare)
	// Gossip is wrong: it answers.
	r.set(others[0].id.ID, true)
	awaitLooks(t, nodes)
	if v := votes(t, all); !v[others[0].name] || v["spare"] {
		t.Fatalf("a voter that answers was replaced: %v", v)
	}
	others[0].close()
	var v []string // of one leader, as the next may not know the last change
	rig.Eventually(t, "the spare votes", func() bool { v = voting(t, all); return slices.Contains(v, "spare") })
	if len(v) != 3 || slices.Contains(v, others[0].name) {
		t.Errorf("%v vote", v)
	}
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
	}
	r.set(others[0].id.ID, false)
	others[0].mustOpen(3, addrs...)
	waitReady(t, others[0])
	if v := votes(t, all); v[others[0].name] || len(v) != 4 {
		t.Errorf("back again: %v", v)
	}
	sameState(t, all)
}

// TestAutopilotNeedsASpare: with two of three dead there is nothing that
// could be done safely; with one dead and no spare neither.
func TestAutopilotNeedsASpare(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes := newCluster(t, 3, func(c *Config) { c.Alive, c.ReplaceAfter = r.alive, time.Millisecond })
	_, others := leaderOf(t, nodes)
	r.set(others[0].id.ID, true)
	others[0].close()
	awaitLooks(t, nodes)
	if v := voting(t, nodes); len(v) != 3 {
		t.Errorf("%v vote", v)
	}
}

// TestIDsAreNotUsedAgain: a server that has lost its log, but not its id, is
// refused, by itself or by the leader; so is one that has left.
func TestIDsAreNotUsedAgain(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
		register(t, n, n.id.ID)
	}
	_, others := leaderOf(t, nodes)
	victim := others[0]
	victim.close()
	lost := func(files ...string) {
		for _, f := range files {
			if err := os.RemoveAll(filepath.Join(victim.dir, f)); err != nil {
				t.Fatal(err)
			}
		}
	}
	lost("wal", "snapshots")
	if err := victim.open(3, addrs...); wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("without its log: %v", err)
	}
	lost("wal", "snapshots")
	rig.Must(t, datadir.WriteRecord(victim.dir, datadir.RecordData{})) // an older copy of itself
	victim.mustOpen(3, addrs...)
	if err := victim.c.WaitReady(testCtx(t)); wire.CodeOf(err) != wire.Code_ID_USED {
		t.Errorf("without its log and its memory of it: %v", err)
	}
	if last := victim.c.group.Raft().LastIndex(); last != 0 {
		t.Errorf("it took part: its log has %d entries", last)
	}
	if err := victim.c.MarkDirAsLeft(); err != nil {
		t.Fatal(err)
	}
	victim.close()
	if err := victim.open(3, addrs...); wire.CodeOf(err) != wire.Code_ID_USED {
		t.Errorf("after it left: %v", err)
	}
}

// TestRemovedWhileCutOff: a node that seems dead is removed, but it is only cut off. When it is back
// it joins again without a restart, unless it is leaving.
func TestRemovedWhileCutOff(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	leader, others := leaderOf(t, nodes)
	lost := others[0].c
	lost.DeclinePromotion(true)
	lost.group.Transport().SetIsolated(true)
	err := leader.c.RemoveServer(testCtx(t), others[0].id.ID, true)
	lost.group.Transport().SetIsolated(false)
	rig.Must(t, err)
	rig.Eventually(t, "it reports its removal", func() bool {
		return slices.ContainsFunc(
			lost.Faults(),
			func(f Fault) bool { return strings.Contains(f.Message, "is not in its cluster any more") },
		)
	})
	lost.DeclinePromotion(false)
	rig.Eventually(t, "it votes again", func() bool { return len(voting(t, nodes)) == 3 })
	sameState(t, nodes)
}

// TestStoppingVotersKeepTheQuorum: a voter that stops alone keeps its vote. If a second voter stops at
// the same time, a spare gets a vote first.
func TestStoppingVotersKeepTheQuorum(t *testing.T) {
	t.Parallel()
	var r rumour
	nodes, spare := withSpare(t, &r, func(c *Config) { steady(c); c.ReplaceAfter = time.Hour })
	leader, others := leaderOf(t, nodes)
	all, ctx := append(slices.Clone(nodes), spare), testCtx(t)
	sameState(t, all)
	for i, n := range others {
		n.c.DeclinePromotion(true)
		rig.Must(t, n.c.AwaitVoterChange(ctx))
		if v := voting(t, all); len(v) != 3 || slices.Contains(v, "spare") != (i == 1) {
			t.Fatalf("%d voters are stopping, and the voters are %v", i+1, v)
		}
	}
	closeAll(others)
	rig.Must(t, leader.c.Barrier(ctx))
}
