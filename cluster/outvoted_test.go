package cluster

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// divert restarts a node whose last command differs from that of the others, and returns the entry's index.
func (n *testNode) divert(nodes []*testNode) (index uint64) {
	n.t.Helper()
	n.close()
	n.editLog(func(log raft.LogStore, last raft.Log) {
		var tail []*raft.Log
		for index = last.Index; len(tail) == 0 || tail[0].Type != raft.LogCommand; index-- {
			tail = slices.Insert(tail, 0, new(raft.Log))
			rig.Must(n.t, log.GetLog(index, tail[0]))
		}
		index = tail[0].Index
		tail[0] = strayEntry(n.t, index, tail[0].Term)
		rig.Must(n.t, log.DeleteRange(index, last.Index))
		rig.Must(n.t, log.StoreLogs(tail))
	})
	n.mustOpen(len(nodes))
	waitReady(n.t, nodes...)
	rig.Must(n.t, n.c.Barrier(testCtx(n.t)))
	rig.Must(n.t, n.c.WaitApplied(testCtx(n.t), index))
	return index
}

// TestOutvotedNodeKeepsItsDatabaseAside: it takes the state of the others, and hands on no entry that led to its own.
func TestOutvotedNodeKeepsItsDatabaseAside(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, withoutOwnSnapshots)
	n := nodes[0]
	commitEntries(t, nodes, 3)
	stray := n.divert(nodes)
	_, err := n.c.ProposeWait(testCtx(t), tick())
	rig.Must(t, err)
	rig.Eventually(t, "a repair", func() bool {
		n.c.Scrub.CheckNow()
		return n.c.Scrub.Status().Repairs > 0
	})
	commitEntries(t, nodes, 1)
	if err := n.c.log.GetLog(stray, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("the log still has the wrong entry: %v", err)
	}
	aside := datadir.SetAsideDirs(n.dir)
	if len(aside) != 1 || !wire.IsOutvotedDir(aside[0]) {
		t.Fatalf("set aside: %v", aside)
	}
	n.close()
	n.mustOpen(3) // a start deletes the databases of earlier processes
	lock, err := datadir.LockDir(aside[0])
	rig.Must(t, err)
	defer func() { _ = lock.Close() }()
	off, err := offline.Open(lock, nil)
	rig.Must(t, err)
	former, err := off.Read()
	rig.Must(t, err)
	defer former.Close()
	if former.Damage != nil || former.State.Worker("stray") == nil {
		t.Errorf("recover does not find the former state; damage: %v", former.Damage)
	}
}
