package cluster

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/diskspace"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// testSpace is a disk whose state a test sets. It takes no entries and no snapshot while it is full.
type testSpace struct {
	state    atomic.Uint32
	refusals atomic.Int64
}

func (r *testSpace) set(s wire.DiskState)       { r.state.Store(uint32(s)) }
func (r *testSpace) State() wire.DiskState      { return wire.DiskState(r.state.Load()) }
func (r *testSpace) IsLow() bool                { return r.State() != wire.DiskOK }
func (r *testSpace) AwaitSpaceForRepair(uint64) { r.set(wire.DiskFull) }
func (r *testSpace) SpareBytes() uint64         { return 1 << 40 }
func (r *testSpace) FitsWriteBack(uint64) bool  { return true }
func (r *testSpace) FitsCompaction(uint64) bool { return true }
func (r *testSpace) FitsSnapshot(n uint64) bool { return r.FitsEntries(n) }
func (r *testSpace) FitsCatchUp(n uint64) bool  { return r.FitsEntries(n) }

func (r *testSpace) FitsEntries(uint64) bool {
	if r.State() != wire.DiskFull {
		return true
	}
	r.refusals.Add(1)
	return false
}

// clusterWithTestSpace returns a cluster whose logs have small files.
func clusterWithTestSpace(t *testing.T, size int) []*testNode {
	return newCluster(t, size, func(c *Config) {
		steady(c)
		c.DiskSpace, c.Disk = &testSpace{}, raftlog.WALDisk{SegmentBytes: 1 << 20}
	})
}

func spaceOf(n *testNode) *testSpace { return n.c.cfg.DiskSpace.(*testSpace) }

// put writes a value to the session "s", and returns the result.
func (w *testWorker) put(t *testing.T, n *testNode, epoch, seq uint64, key string, value []byte) wire.Code {
	t.Helper()
	cmd := w.write("s", epoch, seq)
	cmd.GetWrite().Changes = []*wire.Change{{Key: key, Value: value, Delete: value == nil}}
	res, err := n.c.ProposeWait(testCtx(t), cmd)
	rig.Must(t, err)
	w.noteResult("s", res)
	return res[0].GetCode()
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// visitFiles calls visit with the content of each file of a node. It skips the files that are deleted meanwhile.
func visitFiles(n *testNode, visit func(path string, content []byte)) {
	_ = filepath.WalkDir(n.dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, err := os.ReadFile(path); err == nil {
			visit(path, content)
		}
		return nil
	})
}

func fileBytes(n *testNode) (sum int) {
	visitFiles(n, func(_ string, content []byte) { sum += len(content) })
	return sum
}

func filesWith(n *testNode, text []byte) (paths []string) {
	visitFiles(n, func(path string, content []byte) {
		if bytes.Contains(content, text) {
			paths = append(paths, path)
		}
	})
	return paths
}

// TestFullDiskStepsAside: a leader whose disk is low hands the lead on. With a full disk it appends nothing, the others go
// on, and it catches up when it has space.
func TestFullDiskStepsAside(t *testing.T) {
	t.Parallel()
	nodes := clusterWithTestSpace(t, 3)
	cramped, others := leaderOf(t, nodes)
	spaceOf(others[0]).set(wire.DiskLow)
	spaceOf(cramped).set(wire.DiskLow)
	rig.Eventually(t, "the node with space leads", others[1].c.IsLeader)
	leader := others[1]
	sameState(t, nodes)

	spaceOf(cramped).set(wire.DiskFull)
	rig.Must(t, leader.c.Barrier(testCtx(t)))
	rig.Eventually(t, "a refusal", func() bool { return spaceOf(cramped).refusals.Load() > 0 })
	last := cramped.c.group.LastIndex()
	register(t, leader, "worker")
	refused := spaceOf(cramped).refusals.Load()
	rig.Eventually(t, "further refusals", func() bool { return spaceOf(cramped).refusals.Load() > refused+1 })
	if got := cramped.c.group.LastIndex(); got != last {
		t.Errorf("a full disk took the entries %d to %d", last+1, got)
	}
	isFull := func(f Fault) bool { return f.Code == group.FaultFull }
	if faults := cramped.c.Faults(); !slices.ContainsFunc(faults, isFull) || !cramped.c.CannotAppend() {
		t.Errorf("the faults are %v", faults)
	}
	spaceOf(cramped).set(wire.DiskOK)
	sameState(t, nodes)
}

// TestFullLeaderAppendsNothing: a leader that no other node can replace keeps proposals until it has space.
func TestFullLeaderAppendsNothing(t *testing.T) {
	t.Parallel()
	n := clusterWithTestSpace(t, 1)[0]
	rig.Must(t, n.c.Barrier(testCtx(t)))
	spaceOf(n).set(wire.DiskFull)
	done := make(chan error, 1)
	n.c.Propose([]*wire.Command{tick()}, func(_ []*wire.Result, err error) { done <- err })
	rig.Eventually(t, "refusals, or a result", func() bool { return spaceOf(n).refusals.Load() > 1 || len(done) > 0 })
	if len(done) > 0 {
		t.Fatal("the proposal was committed")
	}
	spaceOf(n).set(wire.DiskOK)
	rig.Must(t, <-done)
}

// TestShortCellLogsNoLargeWrites: an overwrite of the same size is refused before it takes log. Small ones, and
// deletions, go on.
func TestShortCellLogsNoLargeWrites(t *testing.T) {
	t.Parallel()
	const large = 100_000
	n := clusterWithTestSpace(t, 1)[0]
	w := register(t, n, n.id.ID)
	epoch := w.session(t, n, "s")
	w.put(t, n, epoch, 1, "large", randomBytes(large))
	w.put(t, n, epoch, 2, "small", randomBytes(10))
	_, err := n.c.ProposeWait(
		testCtx(t),
		&wire.Command{Kind: &wire.Command_ReportDisk{ReportDisk: &wire.ReportDisk{Owner: w.owner, Low: true}}},
	)
	rig.Must(t, err)
	before := n.c.Stats().LogBytes
	if code := w.put(t, n, epoch, 3, "large", randomBytes(large)); code != wire.Code_BUDGET_EXCEEDED || n.c.Stats().LogBytes > before+1000 {
		t.Fatalf("a large overwrite: %v, and %d bytes of log", code, n.c.Stats().LogBytes-before)
	}
	small := w.put(t, n, epoch, 3, "small", randomBytes(10))
	deletion := w.put(t, n, epoch, 4, "large", nil)
	if small != wire.Code_OK || deletion != wire.Code_OK {
		t.Errorf("a small overwrite: %v; a deletion: %v", small, deletion)
	}
}

// TestDeletionFreesTheDisk: log and database shrink without further writes.
func TestDeletionFreesTheDisk(t *testing.T) {
	t.Parallel()
	const sessions, valueBytes = 110, 500_000
	n := clusterWithTestSpace(t, 1)[0]
	w := register(t, n, "worker")
	epochs := map[string]uint64{}
	for i := range sessions {
		id := fmt.Sprint("s", i)
		epochs[id] = w.session(t, n, id)
		cmd := w.write(id, epochs[id], 1)
		cmd.GetWrite().Changes[0].Value = randomBytes(valueBytes)
		w.commit(t, n, cmd)
	}
	rig.Must(t, n.c.TakeSnapshot())
	for id, epoch := range epochs {
		w.commit(t, n, &wire.Command{Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: id, Epoch: epoch, Owner: w.owner}}})
	}
	rig.Eventually(t, "small files", func() bool { return fileBytes(n) < sessions*valueBytes/4 })
}

// TestErasure: an overwritten value leaves the files of each node, also of one that was down, and that gets a snapshot.
func TestErasure(t *testing.T) {
	t.Parallel()
	nodes := clusterWithTestSpace(t, 3)
	leader, others := leaderOf(t, nodes)
	w := register(t, leader, "worker")
	epoch := w.session(t, leader, "s")
	short, long := randomBytes(32), randomBytes(5000)
	w.put(t, leader, epoch, 1, "short", short)
	w.put(t, leader, epoch, 2, "long", long)
	sameState(t, nodes)
	for _, n := range nodes {
		rig.Must(t, n.c.TakeSnapshot())
	}
	w.put(t, leader, epoch, 3, "short", []byte("new"))
	w.put(t, leader, epoch, 4, "long", nil)
	away := others[0]
	away.close()
	if len(filesWith(away, short)) < 2 || len(filesWith(away, long)) < 2 {
		t.Fatal("the values are not in both log and database")
	}

	res, err := leader.c.ProposeWait(testCtx(t), &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}})
	rig.Must(t, err)
	for _, n := range []*testNode{leader, others[1], away} {
		if n == away {
			n.mustOpen(0, leader.addr)
		}
		rig.Eventually(
			t,
			"the erasure on "+n.name,
			func() bool { return n.c.Reclaimer.Status().Erased > res[0].GetPosition()>>state.PositionBits },
		)
		if left := append(filesWith(n, short), filesWith(n, long)...); len(left) > 0 {
			t.Errorf("%s has deleted values in %v", n.name, left)
		}
	}
	sameState(t, nodes)
}

// TestErasureNamesOlderReaders: an erasure waits for a backup of the former state, says so, and then goes on.
func TestErasureNamesOlderReaders(t *testing.T) {
	t.Parallel()
	leader, _ := leaderOf(t, clusterWithTestSpace(t, 1))
	backup := leader.c.FSM().OpenBackup()
	_, err := leader.c.ProposeWait(testCtx(t), &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}})
	rig.Must(t, err)
	rig.Eventually(
		t,
		"the status names the readers",
		func() bool { return leader.c.Reclaimer.Status().Problem == diskspace.ErrOlderReaders.Error() },
	)
	if s := leader.c.Reclaimer.Status(); s.Erased != 0 {
		t.Errorf("while a backup is open: %+v", s)
	}
	backup.Close()
	rig.Eventually(t, "the erasure ends", func() bool {
		s := leader.c.Reclaimer.Status()
		return s.Erased != 0 && s.Problem == ""
	})
}

// TestErasureReachesOtherFiles: a node's other files are erased also if its database needs nothing, as when the database
// has come from another node. Until then the node does not count as erased.
func TestErasureReachesOtherFiles(t *testing.T) {
	t.Parallel()
	leader, _ := leaderOf(t, clusterWithTestSpace(t, 1))
	reclaimer := leader.c.Reclaimer
	_, err := leader.c.ProposeWait(testCtx(t), &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}})
	rig.Must(t, err)
	rig.Eventually(t, "the database is erased", func() bool { return reclaimer.Status().Erased != 0 })
	proceed := make(chan struct{})
	reclaimer.OnErase(func(uint64) error {
		<-proceed
		return nil
	})
	if s := reclaimer.Status(); s.Erased != 0 {
		t.Errorf("before the other files are erased: %+v", s)
	}
	close(proceed)
	rig.Eventually(t, "the other files are erased", func() bool { return reclaimer.Status().Erased != 0 })
}
