package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// startStranger starts a cluster of one node at the address of a closed node.
func startStranger(t *testing.T, at *testNode) {
	stranger := newTestNode(t, "stranger")
	stranger.close()
	stranger.addr = at.addr
	stranger.mustOpen(1)
	t.Cleanup(stranger.close)
	waitReady(t, stranger)
}

// Two voters start, one after the other, while a node of another cluster has the address of the third (P11).
func TestMajorityStartsBesideStranger(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	closeAll(nodes)
	startStranger(t, nodes[2])
	nodes[0].mustOpen(3)
	rig.Eventually(t, "the first round of discovery", func() bool { return nodes[0].c.settled.lastError() != nil })
	if err := nodes[0].c.settled.lastError(); isPermanentRefusal(err) {
		t.Fatalf("the node gives up: %v", err)
	}
	nodes[1].mustOpen(3)
	waitReady(t, nodes[:2]...)
}

func TestNodeGivesUpIfStrangersLeaveNoMajority(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	closeAll(nodes)
	startStranger(t, nodes[1])
	startStranger(t, nodes[2])
	nodes[0].mustOpen(3)
	if err := nodes[0].c.WaitReady(testCtx(t)); wire.CodeOf(err) != wire.Code_WRONG_CLUSTER {
		t.Errorf("WaitReady returns %v", err)
	}
}
