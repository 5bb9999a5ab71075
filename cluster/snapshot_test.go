package cluster

import (
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/raft/transport"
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
	self := leader.c.group.Transport().EncodePeer(raft.ServerID(leader.id.ID), raft.ServerAddress(leader.addr))
	req := &raft.InstallSnapshotRequest{
		RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id.ID), Addr: self},
		SnapshotVersion: raft.SnapshotVersionMax, Term: leader.c.group.Raft().CurrentTerm(), Size: int64(len(data)),
		Configuration: raft.EncodeConfiguration(leader.c.group.Raft().GetConfiguration().Configuration()),
		LastLogIndex:  end.Index - 5, LastLogTerm: end.Term,
	}
	var resp raft.InstallSnapshotResponse
	if err := leader.c.group.Transport().InstallSnapshot(id, transport.Address(id), req, &resp, strings.NewReader(data)); err != nil || !resp.Success {
		t.Errorf("an old snapshot: response %+v, error %v", resp, err)
	}
	write()
	sameState(t, nodes)
}
