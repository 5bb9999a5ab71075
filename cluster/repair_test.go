package cluster

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/test/rig"
)

// withoutOwnSnapshots leaves snapshots to the test.
func withoutOwnSnapshots(c *Config) { c.Timings.Compact = time.Hour }

// commitEntries commits count entries, and waits until all nodes have applied them.
func commitEntries(t *testing.T, nodes []*testNode, count int) {
	t.Helper()
	for range count {
		_, err := nodes[0].c.ProposeWait(testCtx(t), tick())
		rig.Must(t, err)
	}
	sameState(t, nodes)
}

// editLog calls edit with the log of a node that is closed, and with its last entry.
func (n *testNode) editLog(edit func(log raft.LogStore, last raft.Log)) {
	n.t.Helper()
	log, _, _, closer, err := raftlog.WALDisk{}.Open(n.dir)
	rig.Must(n.t, err)
	index, err := log.LastIndex()
	rig.Must(n.t, err)
	var last raft.Log
	rig.Must(n.t, log.GetLog(index, &last))
	edit(log, last)
	rig.Must(n.t, closer.Close())
}

// strayEntry returns an entry that no leader has committed. It changes the state.
func strayEntry(t testing.TB, index, term uint64) *raft.Log {
	data, err := fsm.EncodeEntry(&wire.Entry{TimeUs: 1 << 40, Commands: []*wire.Command{{Kind: &wire.Command_RegisterWorker{
		RegisterWorker: &wire.RegisterWorker{Id: "stray", Name: "stray", Nonce: []byte("0123456789abcdef")},
	}}}})
	rig.Must(t, err)
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: data}
}

// damageDatabase blanks the checkpoint of a node that is closed.
func (n *testNode) damageDatabase() {
	n.t.Helper()
	paths, _ := filepath.Glob(filepath.Join(n.dir, "state", "checkpoint-*", "*.sst"))
	if len(paths) == 0 {
		n.t.Fatalf("%s has no checkpoint", n.name)
	}
	for _, path := range paths {
		rig.Must(n.t, os.Truncate(path, 0))
	}
}

// replaceSnapshotFrom repairs the directory of a node that is closed.
func (n *testNode) replaceSnapshotFrom(others ...*testNode) error {
	return n.replaceSnapshotWithin(new(testSpace), others...)
}

func (n *testNode) replaceSnapshotWithin(space *testSpace, others ...*testNode) error {
	record, err := datadir.OpenRecord(n.dir)
	rig.Must(n.t, err)
	peers := peer.New(peer.Config{
		Self: datadir.NewNodeID(), Services: peer.NewServices(), TLS: testIdentity(n.t).PeerClient(rpcnet.ALPNPeer), ALPN: rpcnet.ALPNPeer,
		ClusterID: record.ClusterID,
	})
	defer peers.Close()
	var addrs []string
	for _, o := range others {
		addrs = append(addrs, o.addr)
	}
	_, err = repair.ReplaceSnapshot(testCtx(n.t), raftlog.WALDisk{}, space, n.dir, peers, addrs)
	return err
}

// TestRepairNeedsSpace: a repair fetches no snapshot that would fill the disk, and succeeds when there is space.
func TestRepairNeedsSpace(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, withoutOwnSnapshots)
	damaged, source := nodes[0], nodes[1]
	commitEntries(t, nodes, 3)
	rig.Must(t, damaged.c.TakeSnapshot())
	closeAll(nodes[:1])
	damaged.damageDatabase()
	commitEntries(t, nodes[1:], 3)
	space := new(testSpace)
	space.set(wire.DiskFull)
	if err := damaged.replaceSnapshotWithin(space, source); !errors.Is(err, database.ErrNoSpace) {
		t.Errorf("on a full disk the repair returns %v", err)
	}
	space.set(wire.DiskOK)
	rig.Must(t, damaged.replaceSnapshotWithin(space, source))
}

// readOffline returns the index and the hash of the state that recover finds in dir.
func readOffline(t *testing.T, dir string) (index, hash uint64) {
	t.Helper()
	lock, err := datadir.LockDir(dir)
	rig.Must(t, err)
	defer func() { _ = lock.Close() }()
	off, err := offline.Open(lock, nil)
	rig.Must(t, err)
	s, err := off.Read()
	rig.Must(t, err)
	defer s.Close()
	return s.State.Index(), s.State.Hash()
}

// TestRepairedNodeDropsUncommittedEntries: the fetched snapshot ends among entries that only the damaged node has. They
// reach neither recover nor, when the node leads, a new server.
func TestRepairedNodeDropsUncommittedEntries(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, withoutOwnSnapshots)
	damaged, others := nodes[0], nodes[1:]
	commitEntries(t, nodes, 3)
	defer damaged.c.group.KeepLog()() // so that it could feed a new server from its log
	rig.Must(t, damaged.c.TakeSnapshot())
	closeAll(nodes)
	damaged.editLog(func(log raft.LogStore, last raft.Log) {
		for i := range uint64(100) {
			rig.Must(t, log.StoreLog(strayEntry(t, last.Index+1+i, last.Term)))
		}
	})
	damaged.damageDatabase()
	for _, n := range others {
		n.mustOpen(3)
	}
	waitReady(t, others...)
	commitEntries(t, others, 10)
	rig.Must(t, damaged.replaceSnapshotFrom(others[0]))

	// After an election, the snapshot may end with the new leader's barrier, which the state machine never sees.
	source := others[0].c
	_, applied, _ := source.FSM().HashAt(0)
	end := min(source.group.SnapshotEnd().Index, applied)
	wantHash, wantIndex, ok := source.FSM().HashAt(end)
	if !ok {
		t.Fatalf("%s knows no hash at %d", others[0].name, end)
	}
	if index, hash := readOffline(t, damaged.dir); index != wantIndex || hash != wantHash {
		t.Errorf("recover finds the hash %x at %d, want %x at %d", hash, index, wantHash, wantIndex)
	}
	salvaged := filepath.Join(t.TempDir(), "salvaged")
	rig.Must(t, os.CopyFS(salvaged, os.DirFS(damaged.dir)))
	rig.Must(t, os.Remove(filepath.Join(salvaged, raftlog.LogDir, "vote.db")))
	if index, hash := readOffline(t, salvaged); index != wantIndex || hash != wantHash {
		t.Errorf("without the vote, recover finds the hash %x at %d, want %x at %d", hash, index, wantHash, wantIndex)
	}

	damaged.mustOpen(3)
	waitReady(t, damaged)
	commitEntries(t, nodes, 1)
	rig.Eventually(t, "the repaired node leads", func() bool {
		leader, _ := leaderOf(t, nodes)
		if leader != damaged {
			_ = leader.c.group.Raft().LeadershipTransferToServer(raft.ServerID(damaged.id.ID), raft.ServerAddress(damaged.id.ID)).Error()
		}
		return leader == damaged
	})
	joiner := newTestNode(t, "n4")
	joiner.mustOpen(0, damaged.addr)
	defer joiner.close()
	waitReady(t, joiner)
	sameState(t, append(nodes, joiner))
}

// TestRepairedNodeKeepsAcknowledgedEntries: the log fits the fetched snapshot, and reaches beyond it.
func TestRepairedNodeKeepsAcknowledgedEntries(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, withoutOwnSnapshots)
	damaged, source := nodes[0], nodes[1]
	for _, n := range []*testNode{damaged, source} {
		rig.Must(t, n.c.TakeSnapshot())
		commitEntries(t, nodes, 5)
	}
	first, err := damaged.c.log.FirstIndex()
	rig.Must(t, err)
	last := damaged.c.group.LastIndex()
	damaged.kill()
	damaged.damageDatabase()
	rig.Must(t, damaged.replaceSnapshotFrom(source))
	closeAll(nodes)
	damaged.mustOpen(3)
	if now, _ := damaged.c.log.FirstIndex(); now != first || damaged.c.group.LastIndex() < last {
		t.Errorf("the log has %d to %d, and had %d to %d", now, damaged.c.group.LastIndex(), first, last)
	}
}

// TestRepairNeedsNoLeader: all nodes crash, one never returns, and the database of another is damaged. The third has no
// snapshot as new, and cannot take one before the damaged node votes.
func TestRepairNeedsNoLeader(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		trailing           uint64 // entries of the damaged snapshot that the log still has
		olderSnapshot      bool
		alone, strayAtPeer bool
	}{
		"the own log alone":                      {trailing: 4096, alone: true},
		"an older snapshot and the own log":      {trailing: 12, olderSnapshot: true},
		"an older snapshot and both logs":        {trailing: 3, olderSnapshot: true},
		"an older snapshot and the other log":    {olderSnapshot: true},
		"the other log without a snapshot":       {},
		"uncommitted entries of the other's log": {olderSnapshot: true, strayAtPeer: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := newCluster(t, 3, withoutOwnSnapshots)
			damaged, intact := nodes[0], nodes[1]
			defer damaged.c.group.KeepLog()()
			commitEntries(t, nodes, 10)
			if c.olderSnapshot {
				rig.Must(t, intact.c.TakeSnapshot())
			}
			commitEntries(t, nodes, 8)
			rig.Must(t, damaged.c.TakeSnapshot())
			end := damaged.c.group.SnapshotEnd()
			sameState(t, nodes)
			for _, n := range nodes {
				n.kill()
			}
			damaged.editLog(func(log raft.LogStore, _ raft.Log) {
				rig.Must(t, log.DeleteRange(1, end.Index-min(end.Index, c.trailing)))
			})
			damaged.damageDatabase()
			if c.strayAtPeer {
				intact.editLog(func(log raft.LogStore, last raft.Log) {
					rig.Must(t, log.DeleteRange(end.Index-2, last.Index))
					for index := end.Index - 2; index <= end.Index; index++ {
						rig.Must(t, log.StoreLog(strayEntry(t, index, last.Term)))
					}
				})
			}
			intact.mustOpen(3)
			sources := []*testNode{intact}
			if c.alone {
				sources = nil
			}
			err := damaged.replaceSnapshotFrom(sources...)
			if c.strayAtPeer {
				if !errors.Is(err, fsm.ErrOtherState) {
					t.Errorf("the repair ends with %v", err)
				}
				return
			}
			rig.Must(t, err)
			damaged.mustOpen(3)
			if now := damaged.c.group.SnapshotEnd(); now != end {
				t.Errorf("the snapshot ends at %v, and ended at %v", now, end)
			}
			waitReady(t, damaged, intact)
			commitEntries(t, nodes[:2], 1)
		})
	}
}

// TestRecoverSkipsEntriesOfOtherTerms: what the group has kept from the state machine stays away from it.
func TestRecoverSkipsEntriesOfOtherTerms(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil)[0]
	n.close()
	wantIndex, wantHash := readOffline(t, n.dir)
	n.editLog(func(log raft.LogStore, last raft.Log) {
		late := strayEntry(t, last.Index+1, last.Term)
		late.Extensions = binary.AppendUvarint(nil, last.Term-1)
		rig.Must(t, log.StoreLog(late))
	})
	if index, hash := readOffline(t, n.dir); index != wantIndex || hash != wantHash {
		t.Errorf("recover finds the hash %x at %d, want %x at %d", hash, index, wantHash, wantIndex)
	}
}
