package server_test

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// While a follower is down, its record of the term's leader gets another id. So the leader is the second that it sees.
func TestSecondLeaderOfATermIsReported(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	a := c.Admin()
	before, err := a.Status(rig.Context(t))
	rig.Must(t, err)
	follower := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return c.Name(i) != before.Leader })
	expectMetrics(t, c.Nodes[follower], "raft_terms_with_two_leaders_total 0")

	c.Kill(follower)
	_, stable, _, closer, err := raftlog.WALDisk{}.Open(c.Config(follower).Data)
	rig.Must(t, err)
	rig.Must(t, stable.Set([]byte("baton-term-leader"), append(binary.BigEndian.AppendUint64(nil, before.Term), "another"...)))
	rig.Must(t, closer.Close())
	rig.Must(t, c.Open(follower))
	after, err := a.Status(rig.Context(t))
	rig.Must(t, err)
	if after.Term != before.Term {
		t.Skip("the machine was so busy that the leader has changed")
	}
	expectMetrics(t, c.Nodes[follower], "raft_terms_with_two_leaders_total 1")
	faults := after.Nodes[slices.IndexFunc(after.Nodes, func(n admin.NodeStatus) bool { return n.Name == c.Name(follower) })].Faults
	isReported := func(f admin.Fault) bool {
		return f.Code == admin.FaultTwoLeaders && strings.Contains(f.Message, "two leaders, another and")
	}
	if after.Healthy || !slices.ContainsFunc(faults, isReported) {
		t.Errorf("healthy: %v, faults: %v", after.Healthy, faults)
	}
	if slices.ContainsFunc(c.Nodes[follower].Faults(), isReported) {
		t.Error("the node is not ready")
	}
}
