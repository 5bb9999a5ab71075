package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// The returning voter knows only the former voters, and its own log is too short to win.
func TestVoterElectsASuccessorThatItHasNotHeardOf(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, steady)
	addrs := addressesOf(nodes)
	leader, others := leaderOf(t, nodes)
	away, replaced, successor := others[0], others[1], newTestNode(t, "n4")
	t.Cleanup(successor.close)
	away.close()
	successor.mustOpen(0, addrs...)
	waitReady(t, successor)
	rig.Must(t, leader.c.group.Raft().AddVoter(raft.ServerID(successor.id.ID), raft.ServerAddress(successor.addr), 0, 0).Error())
	rig.Must(t, leader.c.group.Raft().RemoveServer(raft.ServerID(replaced.id.ID), 0, 0).Error())
	register(t, successor, "last")
	leader.kill()
	replaced.close()

	away.mustOpen(3, addrs...)
	register(t, away, "after")
	expectWorker(t, []*testNode{away, successor}, "last")
}

func TestLateRequestToStandDeposesNoLeader(t *testing.T) {
	t.Parallel()
	leader, others := leaderOf(t, newCluster(t, 3, steady))
	term := leader.c.Stats().Term
	from := others[0]
	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from.id.ID)}}
	for _, to := range []*testNode{leader, others[1]} {
		if from.c.group.Transport().TimeoutNow(raft.ServerID(to.id.ID), "", req, &raft.TimeoutNowResponse{}) == nil {
			t.Errorf("%s stands at the request of a server that does not lead", to.name)
		}
	}
	register(t, from, "after")
	if now := leader.c.Stats().Term; now != term {
		t.Errorf("the term has risen from %d to %d", term, now)
	}
}

// A leader whose disk hangs would otherwise go on to fence workers.
func TestHeartbeatOfALaterTermDeposesALeaderWhoseDiskHangs(t *testing.T) {
	t.Parallel()
	disks := map[string]*sickDisk{}
	leader, others := leaderOf(t, newCluster(t, 3, func(c *Config) {
		steady(c)
		disks[c.Name] = &sickDisk{}
		c.Disk, c.Timings.IsolateAfter, c.Timings.Stall = disks[c.Name], time.Hour, 2*time.Hour
	}))
	hang := make(chan struct{})
	defer close(hang)
	disks[leader.name].catch("log", illness{hang: hang})
	leader.c.Propose([]*wire.Command{tick()}, func([]*wire.Result, error) {})
	rig.Eventually(t, "the leader's append hangs", func() bool { return disks[leader.name].hangs("log") })
	from := others[0]
	req := &raft.AppendEntriesRequest{Term: leader.c.Stats().Term + 1}
	req.RPCHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from.id.ID), Addr: []byte(from.addr)}
	rig.Must(t, from.c.group.Transport().AppendEntries(raft.ServerID(leader.id.ID), "", req, &raft.AppendEntriesResponse{}))
	if id, _ := leader.c.Leader(); id != "" || leader.c.FenceElectorate().MayFence {
		t.Errorf("the former leader takes %q for the leader", id)
	}
}

// editStableStore changes the stable store of a node that does not run.
func (n *testNode) editStableStore(edit func(raft.StableStore) error) {
	n.t.Helper()
	_, stable, _, closer, err := raftlog.WALDisk{}.Open(n.dir)
	rig.Must(n.t, err)
	rig.Must(n.t, edit(stable))
	rig.Must(n.t, closer.Close())
}

func TestCrashBetweenTheWritesOfABootstrapFormsTheCluster(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1")
	t.Cleanup(n.close)
	n.mustOpen(3, "127.0.0.1:1") // creates the files, and forms nothing
	n.close()
	n.editStableStore(func(s raft.StableStore) error { return s.SetUint64([]byte(raftlog.TermKey), 1) })
	n.mustOpen(1)
	waitReady(t, n)
}

// Release 0.7 could overwrite its term with a lower one.
func TestStartNeverReturnsToAnEarlierTerm(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	register(t, nodes[0], "last")
	sameState(t, nodes)
	closeAll(nodes)
	n := nodes[0]
	expectTerm := func(what string, atLeast uint64, edit func(raft.StableStore) error) {
		n.editStableStore(edit)
		n.mustOpen(3)
		if term := n.c.Stats().Term; term < atLeast {
			t.Errorf("it starts in term %d, and its %s has term %d", term, what, atLeast)
		}
		n.close()
	}
	storeVote := func(term uint64) func(raft.StableStore) error {
		return func(s raft.StableStore) error {
			rig.Must(t, s.SetUint64([]byte(raftlog.VoteTermKey), term))
			rig.Must(t, s.Set([]byte(raftlog.CandidateKey), []byte("10.0.0.2:7401")))
			return s.SetUint64([]byte(raftlog.TermKey), 1)
		}
	}
	expectTerm("log", 2, storeVote(1))
	expectTerm("vote", 90, storeVote(90))
}
