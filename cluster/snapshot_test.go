package cluster

import (
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
)

// TestFollowerKeepsUpAfterSnapshot: a follower that has installed a snapshot knows the snapshot's
// last entry, skips a snapshot that is older than its state, and goes on applying entries.
func TestFollowerKeepsUpAfterSnapshot(t *testing.T) {
	limit := func(c *Config) {
		c.log = group.LogLimits{Entries: 8192, Bytes: 1 << 20, Trailing: 4, TrailingBytes: 1 << 20}
	}
	leader := newCluster(t, 1, limit)[0]
	follower, ctx := newTestNode(t, "follower"), testCtx(t)
	follower.edit = limit
	nodes := []*testNode{leader, follower}
	write := func() {
		for range 20 {
			rig.Must(t, leader.c.Barrier(ctx))
		}
	}
	write()
	rig.Must(t, leader.c.TakeSnapshot())
	end := leader.c.group.SnapshotEnd()
	follower.mustOpen(0, leader.addr)
	defer follower.close()
	waitReady(t, follower)
	write()
	sameState(t, nodes)

	if first, err := follower.c.log.FirstIndex(); err != nil || first != end.Index+1 {
		t.Fatalf("the follower has installed no snapshot: its log begins at %d, error %v", first, err)
	}
	var last raft.Log
	if err := follower.c.log.GetLog(end.Index, &last); err != nil || last.Term != end.Term {
		t.Errorf("the snapshot ends at %+v; the follower's log has term %d there, error %v", end, last.Term, err)
	}

	// The data is no snapshot, so raft would report an error if it tried to restore it.
	const data = "unused"
	id := raft.ServerID(follower.id.ID)
	req := snapshotRequest(leader, raftlog.Position{Index: end.Index - 5, Term: end.Term}, int64(len(data)))
	var resp raft.InstallSnapshotResponse
	if err := leader.c.group.Transport().
		InstallSnapshot(id, transport.Address(id), req, &resp, strings.NewReader(data)); err != nil ||
		!resp.Success {
		t.Errorf("an old snapshot: response %+v, error %v", resp, err)
	}
	write()
	sameState(t, nodes)
}

// Raft treats whichever snapshot finishes last as the newest. If that were the follower's own older one, the follower
// would forget the snapshot that it has installed.
func TestOwnSnapshotDoesNotEndAfterANewerOne(t *testing.T) {
	t.Parallel()
	nodes, disks := sickCluster(t, steady)
	leader, others := leaderOf(t, nodes)
	late := others[0]
	sameState(t, nodes)
	hang, taken := make(chan struct{}), make(chan error, 1)
	disks[late].catch("snapshot", illness{hang: hang})
	go func() { taken <- late.c.TakeSnapshot() }()
	rig.Eventually(t, "a snapshot that hangs", func() bool { return disks[late].hangs("snapshot") })
	disks[late].catch("snapshot", illness{})

	late.c.group.Transport().SetIsolated(true)
	for range 20 {
		rig.Must(t, leader.c.Barrier(testCtx(t)))
	}
	rig.Must(t, leader.c.TakeSnapshot())
	rig.Must(t, leader.c.log.TrimBeforeSnapshot())
	late.c.group.Transport().SetIsolated(false)
	rig.Eventually(t, "a response to the leader's snapshot", func() bool {
		err := sendSnapshot(t, leader, late)
		return err == nil || strings.Contains(err.Error(), "writing a snapshot of its own")
	})
	close(hang)
	rig.Must(t, <-taken)

	// After a change of leader the follower may get entries instead of the snapshot. Either way its newest snapshot must
	// reach its log.
	leader, _ = leaderOf(t, nodes)
	rig.Must(t, leader.c.Barrier(testCtx(t)))
	sameState(t, nodes)
	first, err := late.c.log.FirstIndex()
	rig.Must(t, err)
	newest, err := strconv.ParseUint(late.c.group.Raft().Stats()["last_snapshot_index"], 10, 64)
	rig.Must(t, err)
	if newest+1 < first {
		t.Errorf("the newest snapshot ends at %d, and the log begins at %d", newest, first)
	}
}

// sendSnapshot sends the leader's newest snapshot, as raft does.
func sendSnapshot(t *testing.T, leader, to *testNode) error {
	newest, _ := leader.c.FSM().NewestSnapshot()
	meta, data, err := leader.c.snapshots.Open(newest.ID)
	rig.Must(t, err)
	defer data.Close()
	req := snapshotRequest(leader, raftlog.Position{Index: meta.Index, Term: meta.Term}, meta.Size)
	req.ConfigurationIndex = meta.ConfigurationIndex
	id := raft.ServerID(to.id.ID)
	return leader.c.group.Transport().InstallSnapshot(id, transport.Address(id), req, new(raft.InstallSnapshotResponse), data)
}

func snapshotRequest(leader *testNode, end raftlog.Position, size int64) *raft.InstallSnapshotRequest {
	g := leader.c.group
	self := g.Transport().EncodePeer(raft.ServerID(leader.id.ID), raft.ServerAddress(leader.addr))
	return &raft.InstallSnapshotRequest{
		RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id.ID), Addr: self},
		SnapshotVersion: raft.SnapshotVersionMax, Term: g.Raft().CurrentTerm(), Size: size,
		Configuration: raft.EncodeConfiguration(g.Raft().GetConfiguration().Configuration()),
		LastLogIndex:  end.Index, LastLogTerm: end.Term,
	}
}
