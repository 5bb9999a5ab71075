package cluster

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// copyDir returns a copy of the directory of a node that does not run.
func (n *testNode) copyDir() string {
	n.t.Helper()
	dir := n.dir + "-copy"
	if out, err := exec.Command("cp", "-a", n.dir, dir).CombinedOutput(); err != nil {
		n.t.Fatalf("%v: %s", err, out)
	}
	return dir
}

func (n *testNode) moveDir() {
	n.t.Helper()
	dir := n.copyDir()
	rig.Must(n.t, os.RemoveAll(n.dir))
	n.dir = dir
}

func addressesOf(nodes []*testNode) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
	}
	return addrs
}

func expectWorker(t *testing.T, nodes []*testNode, id string) {
	t.Helper()
	sameState(t, nodes)
	var row *wire.WorkerRow
	nodes[0].c.FSM().View(func(s *state.Reader) { row = s.Worker(id) })
	if row == nil {
		t.Errorf("the acknowledged write of %s is lost", id)
	}
}

// awaitCaughtUp waits until no node has the mark of a copy.
func awaitCaughtUp(t *testing.T, nodes ...*testNode) {
	t.Helper()
	for _, n := range nodes {
		rig.Eventually(t, n.name+" has lost its mark", func() bool { return !n.lock.MayBeStale() && !n.c.group.IsCopy() })
	}
}

// One voter is behind, and another returns with older files. Only the third has the last write.
func TestOlderCopyElectsNobodyWithoutTheThirdVoter(t *testing.T) {
	t.Parallel()
	for name, isCopyLonger := range map[string]bool{"the copy could vote": false, "the copy could win": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := newCluster(t, 3, nil)
			addrs, intact, behind, copied := addressesOf(nodes), nodes[0], nodes[1], nodes[2]
			if isCopyLonger {
				behind.close()
				register(t, intact, "earlier")
			}
			copied.close()
			older := copied.copyDir()
			if !isCopyLonger {
				register(t, intact, "earlier")
				behind.close()
			}
			copied.mustOpen(3, addrs...)
			register(t, intact, "last")
			closeAll(nodes)

			copied.dir = older
			copied.mustOpen(3, addrs...)
			behind.mustOpen(3, addrs...)
			rounds := countCandidacies(behind, copied)
			rig.Eventually(t, "some elections", func() bool { return rounds() >= 6 || behind.c.IsLeader() || copied.c.IsLeader() })
			for _, n := range []*testNode{behind, copied} {
				if leader, _ := n.c.Leader(); leader != "" {
					t.Fatalf("%s has the leader %s", n.name, leader)
				}
				rig.Eventually(t, n.name+" names the copy and the missing voter", func() bool { // in a round in which the copy answers
					why := n.c.NotReadyReason().Error()
					return strings.Contains(why, "files of "+copied.name+" were copied") && strings.Contains(why, intact.addr)
				})
			}
			intact.mustOpen(3, addrs...)
			waitReady(t, nodes...)
			expectWorker(t, nodes, "last")

			awaitCaughtUp(t, copied)
			intact.close()
			register(t, copied, "after") // the former copy counts again
		})
	}
}

// countCandidacies returns a function that tells how many pre-votes the nodes have been asked for since this call.
func countCandidacies(nodes ...*testNode) func() int {
	requests := make(chan raft.Observation, 1000)
	for _, n := range nodes {
		n.c.group.Raft().RegisterObserver(raft.NewObserver(requests, false, func(o *raft.Observation) bool {
			_, isPreVote := o.Data.(raft.RequestPreVoteRequest)
			return isPreVote
		}))
	}
	return func() int { return len(requests) }
}

func TestMovedVotersElectTheLongestLog(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	addrs := addressesOf(nodes)
	nodes[2].close()
	older := nodes[2].copyDir()
	nodes[2].mustOpen(3, addrs...)
	nodes[1].close()
	register(t, nodes[0], "last")
	closeAll(nodes)
	nodes[0].moveDir()
	nodes[1].moveDir()
	nodes[2].dir = older
	for _, n := range nodes {
		n.mustOpen(3, addrs...)
	}
	waitReady(t, nodes...)
	expectWorker(t, nodes, "last")
	awaitCaughtUp(t, nodes...)
}

// The node's snapshot has its whole log, so only the mark keeps it from making promises.
func TestCopyRenewsNoLease(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, steady)
	n, _ := leaderOf(t, nodes)
	w := register(t, n, "worker")
	rig.Eventually(t, "a snapshot of the whole log", func() bool {
		applied := machine{n.c.fsm}.Index()
		return n.c.TakeSnapshot() == nil && applied == n.c.group.LastIndex()
	})
	n.close()
	closeAll(nodes)
	isCaughtUp := func() bool {
		n.mustOpen(3)
		defer n.close()
		return n.c.leaseFacts("worker", w.owner.GetIncarnation()).CaughtUp
	}
	if !isCaughtUp() {
		t.Skip("an entry has followed the snapshot")
	}
	n.moveDir()
	if isCaughtUp() {
		t.Error("the copy may make promises")
	}
}

func TestMovedSingleNodeStarts(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 1, nil)
	register(t, nodes[0], "last")
	nodes[0].close()
	nodes[0].moveDir()
	nodes[0].mustOpen(1)
	self := raft.ServerID(nodes[0].id.ID)
	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self)}}
	if nodes[0].c.group.Transport().TimeoutNow(self, "", req, &raft.TimeoutNowResponse{}) == nil {
		t.Error("the copy stands at once, although its cluster may have grown")
	}
	waitReady(t, nodes...)
	expectWorker(t, nodes, "last")
	awaitCaughtUp(t, nodes...)
}
