package cluster

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// The bytes of log after which a snapshot is due at the latest, and if the log is quiet.
const snapshotBytes, quietBytes = 64 << 20, 4 << 20

// TestLogIsCompacted: a node takes a snapshot by itself once its log has grown, and
// counts from there, also after a restart.
func TestLogIsCompacted(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1")
	n.edit = func(c *Config) { c.Timings.Compact = 10 * time.Millisecond }
	n.mustOpen(1)
	t.Cleanup(func() { closeAll([]*testNode{n}) })
	waitReady(t, n)
	w := register(t, n, "worker")
	epoch := w.session(t, n, "s")
	written := 0
	for seq := uint64(1); n.c.FSM().Backlog().Snapshot == 0; seq++ {
		written += w.writeMuch(t, n, epoch, seq)
	}
	if b := n.c.FSM().Backlog(); written < quietBytes/2 || b.Bytes > uint64(written)-quietBytes/2 {
		t.Errorf("a snapshot after %d bytes leaves %+v", written, b)
	}
	rig.Must(t, n.c.Stop())
	before, index, _ := n.c.FSM().HashAt(0)
	size := n.c.FSM().Backlog().Snapshot
	n.close()
	n.edit = func(c *Config) { c.Timings.Compact = time.Hour }
	n.mustOpen(1)
	waitReady(t, n)
	if b := n.c.FSM().Backlog(); b.Snapshot != size || b.Bytes > uint64(written)-quietBytes/2 {
		t.Errorf("after a restart: %+v, the snapshot had %d bytes", b, size)
	}
	// The node may have written a tick since.
	if after, at, ok := n.c.FSM().HashAt(index); !ok || at != index || before != after {
		t.Errorf("after a restart: state %x at %d (%v), want %x at %d", after, at, ok, before, index)
	}
}

// tickingClock advances by a step each time that it is read, so that each entry seems to take that long.
type tickingClock struct {
	env.OSClock
	steps *atomic.Int64
}

func (c tickingClock) Now() time.Duration {
	return time.Duration(c.steps.Add(1)) * 100 * time.Millisecond
}

// TestBacklogCountsWork: entries that take long to apply make a snapshot due at once, however few and small they are.
func TestBacklogCountsWork(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1")
	n.edit = func(c *Config) {
		c.Timings.Compact = time.Hour
		c.Disk = slowApplyDisk{}
	}
	n.mustOpen(1)
	t.Cleanup(func() { closeAll([]*testNode{n}) })
	waitReady(t, n)
	for range 20 {
		rig.Must(t, n.c.Barrier(testCtx(t)))
	}
	if b := n.c.FSM().Backlog(); b.Work == 0 && b.Snapshot == 0 {
		t.Fatalf("no work is counted: %+v", b)
	}
	rig.Eventually(t, "a snapshot", func() bool { return n.c.FSM().Backlog().Snapshot > 0 })
}

// slowApplyDisk gives the database a tickingClock.
type slowApplyDisk struct{ raftlog.WALDisk }

func (slowApplyDisk) LogLimits() group.LogLimits { return group.LogLimits{} }

func (slowApplyDisk) TuneDatabase(c *database.Config) {
	clock := tickingClock{steps: new(atomic.Int64)}
	c.Clock = clock
	c.ThreadUsage = func() env.ThreadUsage { return env.ThreadUsage{Processor: clock.Now()} }
}

// writeMuch writes a large value, and returns its size.
func (w *testWorker) writeMuch(t *testing.T, n *testNode, epoch, seq uint64) int {
	t.Helper()
	cmd := w.write("s", epoch, seq)
	value := bytes.Repeat([]byte("v"), 200<<10)
	cmd.GetWrite().Changes = []*wire.Change{{Key: "k", Value: value}}
	cmd.GetWrite().Digest = wire.Digest(cmd.GetWrite())
	w.commit(t, n, cmd)
	return len(value)
}

// TestCloseDuringSnapshot: a leader that closes while it writes a snapshot leads no
// longer, however long that takes.
func TestCloseDuringSnapshot(t *testing.T) {
	t.Parallel()
	nodes, disks := sickCluster(t, func(c *Config) { c.Timings.Compact = 10 * time.Millisecond })
	leader, others := leaderOf(t, nodes)
	hang := make(chan struct{})
	disks[leader].catch("snapshot", illness{hang: hang})
	w := register(t, leader, "worker")
	epoch := w.session(t, leader, "s")
	for seq, written := uint64(1), 0; written < snapshotBytes+snapshotBytes/8; seq++ {
		written += w.writeMuch(t, leader, epoch, seq)
	}
	rig.Eventually(t, "a snapshot that hangs", func() bool { return disks[leader].hangs("snapshot") })
	closed := make(chan error, 1)
	go func() { closed <- leader.c.Close() }()
	leaderOf(t, others)
	close(hang)
	if err := <-closed; err != nil {
		t.Errorf("the others elected only when it had given up: %v", err)
	}
}

// TestLogStaysForServersThatAreBehind: the leader cuts off no entries
// while a server that answers lacks them.
func TestLogStaysForServersThatAreBehind(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, func(c *Config) {
		steady(c)
		c.Timings.Compact = 10 * time.Millisecond
		c.log = group.LogLimits{Entries: 8192, Bytes: 1 << 20, Trailing: 4, TrailingBytes: 1 << 20}
	})
	leader, others := leaderOf(t, nodes)
	w := register(t, leader, "worker")
	epoch := w.session(t, leader, "s")
	late := others[0]
	late.c.group.Transport().SetIsolated(true)
	for seq := range uint64(10) { // twice as much as is worth a snapshot
		w.writeMuch(t, leader, epoch, seq+1)
	}
	awaitLooks(t, []*testNode{leader}) // the leader looks at its log as often
	first := func() uint64 {
		i, err := leader.c.log.FirstIndex()
		rig.Must(t, err)
		return i
	}
	if has := late.c.group.LastIndex(); first() > has {
		t.Errorf("the log begins at %d, and a server has the entries up to %d", first(), has)
	}
	late.c.group.Transport().SetIsolated(false)
	rig.Eventually(t, "a shorter log", func() bool {
		rig.Must(t, leader.c.Barrier(testCtx(t)))
		rig.Must(t, leader.c.TakeSnapshot())
		return first() > 1
	})
}
