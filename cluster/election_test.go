package cluster

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// TestElectionWhenTheLeaderEnds: the voters elect though raft would wait for an hour.
func TestElectionWhenTheLeaderEnds(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, steady)
	leader, others := leaderOf(t, nodes)
	for _, n := range others {
		conf := n.c.group.Raft().ReloadableConfig()
		conf.HeartbeatTimeout, conf.ElectionTimeout = time.Hour, time.Hour
		if err := n.c.group.Raft().ReloadConfig(conf); err != nil {
			t.Fatal(err)
		}
	}
	ended := leader.id.ID
	rig.Eventually(t, "all follow the leader", func() bool {
		a, _ := others[0].c.Leader()
		b, _ := others[1].c.Leader()
		return leader.c.IsLeader() && a == ended && b == ended
	})
	if others[0].c.group.NeedsElection(others[1].id.ID) {
		t.Fatal("the end of a server that does not lead makes this one stand")
	}
	leader.kill()
	for _, n := range others {
		n.c.ReportServerEnded(ended)
	}
	leaderOf(t, others)
	sameState(t, others)
}
