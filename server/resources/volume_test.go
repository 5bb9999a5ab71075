package resources

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// The reserve of the test disk is 128 MiB, its floor 32 MiB, and its ballast 64 MiB.
const testDiskSize, mib = 1 << 30, 1 << 20

// testDisk is a file system with a ballast.
type testDisk struct{ free, ballast atomic.Uint64 }

func (d *testDisk) Bytes() uint64 { return d.ballast.Load() }

func (d *testDisk) Create(bytes uint64) error {
	d.ballast.Store(bytes)
	d.free.Add(-bytes)
	return nil
}

func (d *testDisk) Release() error {
	d.free.Add(d.ballast.Swap(0))
	return nil
}

func (d *testDisk) open() *Volume {
	return NewVolume(VolumeConfig{
		Measure: func() (Disk, uint64, error) { return testDiskSize, d.free.Load(), nil },
		Ballast: d, KeepsBallast: true, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
	})
}

func newTestDisk(free, ballast uint64) *testDisk {
	d := &testDisk{}
	d.free.Store(free)
	d.ballast.Store(ballast)
	return d
}

func TestVolumeStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDisk(500*mib, 0)
		v := d.open()
		for i, step := range []struct {
			free    uint64 // in MiB, as is ballast
			wait    time.Duration
			needed  bool
			state   wire.DiskState
			ballast uint64
		}{
			{free: 500, state: wire.DiskOK, ballast: 64},
			{free: 128, state: wire.DiskOK, ballast: 64},
			{free: 127, state: wire.DiskLow, ballast: 64},
			{free: 159, wait: time.Minute, state: wire.DiskLow, ballast: 64},
			{free: 160, wait: time.Second, state: wire.DiskLow, ballast: 64},
			{free: 160, wait: recoveryTime, state: wire.DiskOK, ballast: 64},
			{free: 31, state: wire.DiskFull, ballast: 64},
			{free: 39, state: wire.DiskFull, ballast: 64},
			{free: 40, state: wire.DiskLow, ballast: 64},
			{free: 31, needed: true, state: wire.DiskLow},
			{free: 31, needed: true, state: wire.DiskFull},
			{free: 200, wait: time.Minute, state: wire.DiskOK},
			{free: 224, state: wire.DiskOK, ballast: 64},
			{free: 0, needed: true, state: wire.DiskLow},
			{free: 64, state: wire.DiskFull},
			{free: 104, state: wire.DiskLow},
		} {
			d.free.Store(step.free * mib)
			time.Sleep(step.wait)
			if got := v.Check(step.needed); got != step.state || d.Bytes() != step.ballast*mib {
				t.Fatalf("step %d, %+v: the state is %v, with a ballast of %d MiB", i, step, got, d.Bytes()/mib)
			}
		}
	})
}

func TestStartOnFullDiskReleasesBallast(t *testing.T) {
	d := newTestDisk(20*mib, 64*mib)
	if v := d.open(); d.Bytes() != 0 || !v.FitsEntries(mib) {
		t.Errorf("the state is %v, with a ballast of %d bytes", v.State(), d.Bytes())
	}
}

// TestWritersStopBeforeTheDiskIsFull: each writer stops by itself, without a Check in between. The log stops first, and
// leaves space for the writes that free space.
func TestWritersStopBeforeTheDiskIsFull(t *testing.T) {
	const piece = 100 << 10
	d := newTestDisk(200*mib, 0)
	v := d.open()
	for _, w := range []struct {
		name   string
		fits   func(uint64) bool
		leaves uint64
	}{{"the log", v.FitsEntries, 32 * mib}, {"a compaction", v.FitsCompaction, 16 * mib}, {"a write-back", v.FitsWriteBack, 4 * mib}} {
		for d.free.Load() >= piece && w.fits(piece) {
			d.free.Add(^uint64(piece - 1))
		}
		if free := d.free.Load(); free+2*mib < w.leaves || free > w.leaves+piece {
			t.Errorf("%s leaves %d bytes, want %d", w.name, free, w.leaves)
		}
	}
}

func TestSnapshotTakesTheBallastOnlyIfThatHelps(t *testing.T) {
	d := newTestDisk(300*mib, 64*mib)
	v := d.open()
	if !v.FitsSnapshot(280*mib) || v.FitsSnapshot(350*mib) || d.Bytes() == 0 {
		t.Error("a small snapshot is refused, a large one fits, or the ballast is gone")
	}
	if !v.FitsSnapshot(340*mib) || d.Bytes() != 0 {
		t.Error("the ballast has made no space")
	}
}

func TestBallastFileTakesDisk(t *testing.T) {
	b := BallastIn(t.TempDir())
	if err := b.Create(mib); err != nil || b.Bytes() != mib {
		t.Fatalf("the ballast has %d bytes (%v)", b.Bytes(), err)
	}
	if err := b.Release(); err != nil || b.Bytes() != 0 {
		t.Errorf("a released ballast has %d bytes (%v)", b.Bytes(), err)
	}
}

// testCell is a store with two voters, w1 and w2, each of which watches its disk.
type testCell struct {
	growth atomic.Int64  // at the leader
	spare  atomic.Uint64 // at a majority
	mu     sync.Mutex
	store  *store.Store
	disks  map[string]*testDisk
	ended  atomic.Int64 // calls of EndIncarnation
}

func (c *testCell) propose(_ context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	results, _ := c.store.Apply(c.store.Index()+1, &wire.Entry{Commands: cmds})
	return results, nil
}

func (c *testCell) view(fn func(*state.Reader)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn(c.store.Reader)
}

func startTestCell(t *testing.T, voters ...string) *testCell {
	c := &testCell{store: store.New(), disks: map[string]*testDisk{}}
	c.spare.Store(300 * mib)
	c.store.SetVoters(1, voters)
	_, _ = c.propose(
		t.Context(),
		&wire.Command{
			Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: wire.FeatureLevel}},
		},
	)
	for _, id := range voters {
		res, _ := c.propose(
			t.Context(),
			&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: id, Nonce: []byte("n")}}},
		)
		c.disks[id] = newTestDisk(500*mib, 0)
		w := &DiskWatch{
			ID: id, Volume: c.disks[id].open(), Incarnation: res[0].GetEpoch, EndIncarnation: func() { c.ended.Add(1) },
			Departing: func() bool { return false }, Alive: func(string) (bool, bool) { return true, true },
			GrowthAtLeader:  func(context.Context) int64 { return c.growth.Load() },
			SpareAtMajority: func(context.Context) uint64 { return c.spare.Load() },
			View:            c.view, Propose: c.propose, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
		}
		go w.Run(t.Context())
	}
	return c
}

// expect gives the disk of a worker some free MiB, and checks the state of w1 a minute later.
func (c *testCell) expect(t *testing.T, worker string, free uint64, low bool, want wire.WorkerState) {
	t.Helper()
	c.disks[worker].free.Store(free * mib)
	time.Sleep(time.Minute)
	c.view(func(st *state.Reader) {
		if got := st.Worker("w1").State; st.HasLowDisk("w1") != low || got != want {
			t.Errorf("with %d MiB at %s, w1 is %v, and low: %v", free, worker, got, st.HasLowDisk("w1"))
		}
	})
}

func TestLowNodeStepsAside(t *testing.T) {
	const active, draining = wire.WorkerState_WORKER_STATE_ACTIVE, wire.WorkerState_WORKER_STATE_DRAINING
	synctest.Test(t, func(t *testing.T) {
		c := startTestCell(t, "w1", "w2")
		c.expect(t, "w1", 500, false, active)
		c.expect(t, "w1", 100, true, draining)
		c.expect(t, "w2", 100, true, active) // no node is better
		c.expect(t, "w2", 500, true, draining)
		c.expect(t, "w1", 500, false, active)

		drain := &wire.SetWorkerState{Id: "w1", State: draining, By: "an operator"}
		_, _ = c.propose(t.Context(), &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: drain}})
		c.expect(t, "w1", 100, true, draining)
		c.expect(t, "w1", 500, false, draining)

		if c.ended.Load() != 0 {
			t.Error("a node that was only low has given up its sessions")
		}
		_ = c.disks["w1"].Release()
		c.disks["w1"].free.Store(20 * mib)
		time.Sleep(time.Minute)
		if c.ended.Load() == 0 {
			t.Error("a node whose disk is full serves on")
		}
	})
}

// TestFullNodeUsesBallastForDeletions: the ballast of a node that the cell does not need stays until it can free the disk.
func TestFullNodeUsesBallastForDeletions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startTestCell(t, "w1", "w2", "w3")
		disk := c.disks["w1"]
		time.Sleep(time.Minute)
		disk.free.Store(20 * mib)
		time.Sleep(time.Minute)
		if disk.Bytes() == 0 {
			t.Error("the ballast has gone, although nothing was deleted")
		}
		c.growth.Store(-10 * mib)
		time.Sleep(time.Minute)
		if disk.Bytes() != 0 {
			t.Error("the ballast stays, so the node cannot store the deletions")
		}
	})
}

// TestGrowthLeavesTheSpaceOfTheBallast: a compaction has released the ballast, and the cell grows on without needing
// this node.
func TestGrowthLeavesTheSpaceOfTheBallast(t *testing.T) {
	d := newTestDisk(300*mib, 64*mib)
	v := d.open()
	v.Check(false)
	d.free.Store(20 * mib)
	if !v.FitsCompaction(10*mib) || d.Bytes() != 0 {
		t.Fatal("the compaction has not released the ballast")
	}
	for v.FitsEntries(mib) {
		d.free.Store(d.free.Load() - mib)
	}
	if !v.FitsCatchUp(64 * mib) {
		t.Errorf("the log has left %d MiB, too little for a snapshot of the ballast's size", d.free.Load()/mib)
	}
}

// TestFullNodeKeepsBallastForASnapshot: the entries before the deletions would use up the ballast, and free nothing.
func TestFullNodeKeepsBallastForASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startTestCell(t, "w1", "w2", "w3")
		disk := c.disks["w1"]
		time.Sleep(time.Minute)
		disk.free.Store(20 * mib)
		for _, growth := range []int64{100 * mib, -800 * mib} {
			c.growth.Store(growth)
			time.Sleep(time.Minute)
		}
		if disk.Bytes() == 0 {
			t.Error("the ballast has gone to entries that do not fit")
		}
	})
}

// TestVotersThatFillTogetherUseTheirBallast: the other voters have no space either, but the log does not say so.
func TestVotersThatFillTogetherUseTheirBallast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startTestCell(t, "w1", "w2", "w3")
		time.Sleep(time.Minute)
		c.spare.Store(0)
		c.disks["w1"].free.Store(0)
		time.Sleep(time.Minute)
		if c.ended.Load() != 0 {
			t.Error("the node counts as full, although the cell needs the space of its ballast")
		}
	})
}

func TestNodeWithoutSpaceForItsSnapshotIsFull(t *testing.T) {
	v := newTestDisk(300*mib, 0).open()
	if v.FitsSnapshot(400*mib) || v.Check(false) != wire.DiskOK {
		t.Errorf("a repair that does not fit leaves the state %v", v.State())
	}
	if v.FitsCatchUp(400*mib) || v.Check(false) != wire.DiskFull {
		t.Errorf("a snapshot that does not fit leaves the state %v", v.State())
	}
	if !v.FitsCatchUp(100*mib) || v.State() == wire.DiskFull {
		t.Errorf("a snapshot that fits leaves the state %v", v.State())
	}
	if v.FitsCatchUp(400*mib) || !v.FitsEntries(1) {
		t.Error("the node refuses a leader that has the entries")
	}
}

func TestDeletionsMayUseAPartOfTheFloor(t *testing.T) {
	v := newTestDisk(26*mib, 0).open()
	if v.FitsEntries(1) {
		t.Error("a full disk takes any entry")
	}
	v.ExpectDeletions(true)
	if !v.FitsEntries(4*mib) || v.FitsEntries(8*mib) || v.State() != wire.DiskFull {
		t.Errorf("deletions must fit down to 20 MiB, on a disk that counts as full, and not as %v", v.State())
	}
}

func TestNodeWithoutSpaceForItsRepairIsFull(t *testing.T) {
	d := newTestDisk(300*mib, 0)
	v := d.open()
	v.AwaitSpaceForRepair(400 * mib)
	if v.FitsEntries(1) || v.Check(false) != wire.DiskFull {
		t.Errorf("without space the state is %v", v.State())
	}
	d.free.Store(500 * mib)
	if v.Check(false) == wire.DiskFull {
		t.Error("the disk stays full although the repair fits")
	}
}
