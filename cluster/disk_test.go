package cluster

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// offsetClock is the operating system's clock with another zero.
type offsetClock struct {
	env.OSClock
	by time.Duration
}

func (c *offsetClock) Now() time.Duration { return c.OSClock.Now() + c.by }

// faultDisk is raftlog.WALDisk with a switch that makes appends hang or fail.
type faultDisk struct {
	mu   sync.Mutex
	gate chan struct{} // not nil: appends wait until it is closed
	err  error         // not nil: appends fail
	held atomic.Int32  // appends that had to wait

	closer io.Closer
	closed atomic.Bool
}

func (d *faultDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := raftlog.WALDisk{}.Open(dir)
	d.closer = closer
	return &faultLog{logs, d}, stable, snaps, d, err
}

func (d *faultDisk) Close() error {
	defer d.closed.Store(true)
	return d.closer.Close()
}

func (d *faultDisk) set(gate chan struct{}, err error) {
	d.mu.Lock()
	d.gate, d.err = gate, err
	d.mu.Unlock()
}

type faultLog struct {
	raft.LogStore
	disk *faultDisk
}

// IsMonotonic must not be hidden by a wrapper.
func (l *faultLog) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

func (l *faultLog) StoreLogs(logs []*raft.Log) error {
	l.disk.mu.Lock()
	gate, err := l.disk.gate, l.disk.err
	l.disk.mu.Unlock()
	if gate != nil {
		l.disk.held.Add(1)
		<-gate
	}
	if err != nil {
		return err
	}
	return l.LogStore.StoreLogs(logs)
}

// newFaultyCluster starts three nodes, each on a faultDisk of its own.
func newFaultyCluster(t *testing.T, edit func(*Config)) ([]*testNode, map[*testNode]*faultDisk) {
	t.Helper()
	disks := map[*testNode]*faultDisk{}
	nodes := make([]*testNode, 3)
	var addrs []string
	for i := range nodes {
		n, disk := newTestNode(t, string(rune('a'+i))), &faultDisk{}
		n.edit = func(c *Config) { c.Disk = disk; edit(c) }
		nodes[i], disks[n] = n, disk
		addrs = append(addrs, n.addr)
	}
	for _, n := range nodes {
		n.mustOpen(len(nodes), addrs...)
	}
	t.Cleanup(func() { closeAll(nodes) })
	waitReady(t, nodes...)
	return nodes, disks
}

// TestStalledDiskFailsTheNode hangs the leader's disk: the node must report it,
// fall silent, and let the others elect.
func TestStalledDiskFailsTheNode(t *testing.T) {
	t.Parallel()
	nodes, disks := newFaultyCluster(t, func(c *Config) { c.Timings.Stall = 2 * time.Second })
	leader, others := leaderOf(t, nodes)
	gate := make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	disks[leader].set(gate, nil)
	leader.c.Propose([]*wire.Command{tick()}, func(_ []*wire.Result, err error) {
		if wire.CodeOf(err) != wire.Code_SHUTTING_DOWN {
			t.Errorf("on the failed node: %v", err)
		}
	})
	if err := <-leader.fatal; wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("%v", err)
	}
	if res, err := others[0].c.ProposeWait(testCtx(t), tick()); err != nil || res[0].GetCode() != wire.Code_OK {
		t.Errorf("the others: %v %v", res, err)
	}
	if l, _ := leaderOf(t, others); l == leader {
		t.Error("the failed node still leads")
	}
	release() // so that the test can wait for what hangs
}

// TestCloseEndsWhenAHungDiskResponds, although a leadership transfer was queued behind the write.
func TestCloseEndsWhenAHungDiskResponds(t *testing.T) {
	t.Parallel()
	nodes, disks := newFaultyCluster(t, func(c *Config) { c.Timings.Stall = 2 * time.Second })
	leader, others := leaderOf(t, nodes)
	ill, gate := others[0], make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	disks[ill].set(gate, nil)
	if _, err := leader.c.ProposeWait(testCtx(t), tick()); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, "a write that hangs", func() bool { return disks[ill].held.Load() > 0 })
	transfer := ill.c.group.Raft().LeadershipTransfer()
	ill.c.group.GoUnlessClosing(func() { _ = transfer.Error() })
	if err := ill.c.Close(); wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("Close: %v", err)
	}
	ill.stopNetwork()
	_ = ill.lock.Close()
	ill.c = nil
	release()
	rig.Eventually(t, "a closed log", disks[ill].closed.Load)
}

func TestFailedAppendFailsTheNode(t *testing.T) {
	t.Parallel()
	disk := &faultDisk{}
	nodes := newCluster(t, 1, func(c *Config) { c.Disk = disk })
	disk.set(nil, errors.New("no space left on device"))
	nodes[0].c.Propose([]*wire.Command{tick()}, func(_ []*wire.Result, err error) {
		if err == nil {
			t.Error("a failed append was acknowledged")
		}
	})
	if err := <-nodes[0].fatal; wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("%v", err)
	}
}

func TestDamagedSnapshot(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(t *testing.T, dir string){
		"a flipped bit": func(t *testing.T, dir string) {
			path := filepath.Join(dir, "state.bin")
			data, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			data[len(data)/2] ^= 4
			write(t, path, data)
		},
		"cut short": func(t *testing.T, dir string) {
			if err := os.Truncate(filepath.Join(dir, "state.bin"), 20); err != nil {
				t.Fatal(err)
			}
		},
		"metadata gone": func(t *testing.T, dir string) { write(t, filepath.Join(dir, "meta.json"), nil) },
		"metadata of another place": func(t *testing.T, dir string) {
			path := filepath.Join(dir, "meta.json")
			data, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			write(t, path, bytes.Replace(data, []byte(`"Index":`), []byte(`"Index":1`), 1))
		},
		"removed": func(t *testing.T, dir string) {
			if err := os.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newCluster(t, 1, nil)
			n := nodes[0]
			if _, err := n.c.ProposeWait(testCtx(t), tick()); err != nil {
				t.Fatal(err)
			}
			if err := n.c.TakeSnapshot(); err != nil {
				t.Fatal(err)
			}
			// As after a long life: the log no longer reaches back to its beginning.
			if err := n.c.log.DeleteRange(1, 2); err != nil {
				t.Fatal(err)
			}
			n.close()
			snaps, err := filepath.Glob(filepath.Join(n.dir, "snapshots", "*-*"))
			if err != nil || len(snaps) != 1 {
				t.Fatalf("%v %v", snaps, err)
			}
			damage(t, snaps[0])
			if err := n.open(1); wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
				t.Errorf("%v", err)
			}
		})
	}
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestDamagedVote(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string) error{
		"garbage":   func(path string) error { return os.WriteFile(path, make([]byte, 1<<16), 0o600) },
		"cut short": func(path string) error { return os.Truncate(path, 8192) },
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newCluster(t, 1, nil)
			n := nodes[0]
			n.close()
			if err := damage(filepath.Join(n.dir, "wal", "vote.db")); err != nil {
				t.Fatal(err)
			}
			if err := n.open(1); wire.CodeOf(err) != wire.Code_INTERNAL {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestDamagedEntryAtStart: raft reads every entry behind the newest snapshot.
func TestDamagedEntryAtStart(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 1, nil)
	n := nodes[0]
	for range 3 {
		if _, err := n.c.ProposeWait(testCtx(t), tick()); err != nil {
			t.Fatal(err)
		}
	}
	n.close()
	n.edit = func(c *Config) { c.Disk = damagedDisk{} }
	if err := n.open(1); wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("%v", err)
	}
	select {
	case err := <-n.fatal:
		t.Errorf("a node that never ran reports %v", err)
	default:
	}
}

// damagedDisk cannot read entry 3.
type damagedDisk struct{ raftlog.WALDisk }

func (d damagedDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := d.WALDisk.Open(dir)
	return damagedEntry{logs}, stable, snaps, closer, err
}

type damagedEntry struct{ raft.LogStore }

func (l damagedEntry) GetLog(index uint64, out *raft.Log) error {
	if index == 3 {
		return errors.New("the checksum is wrong")
	}
	return l.LogStore.GetLog(index, out)
}

// TestNewerSnapshot: an older build that is started on the data of a newer one says so. It
// does not advise to remove the directory: after an upgrade that is taken back, that would be
// the advice on every node.
func TestNewerSnapshot(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil)[0]
	n.close()
	later := fsm.New(nil)
	data, err := fsm.EncodeEntry(&wire.Entry{Commands: []*wire.Command{{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{
		ClusterId: make([]byte, wire.IDBytes), FeatureLevel: wire.FeatureLevel + 1,
	}}}}})
	rig.Must(t, err)
	_, _, snaps, closer, err := raftlog.WALDisk{}.Open(n.dir)
	rig.Must(t, err)
	_, err = statedb.Open(later, nil, n.dir, database.Config{}, snaps, nil)
	rig.Must(t, err)
	defer later.Close()
	later.Apply(&raft.Log{Index: 1000, Data: data})
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(n.id.ID), Address: raft.ServerAddress(n.addr)}}}
	meta := &raft.SnapshotMeta{Version: 1, Index: 1000, Term: 9, Configuration: self, ConfigurationIndex: 1000}
	sink, err := raftlog.CreateSnapshot(snaps, meta)
	rig.Must(t, err)
	rig.Must(t, later.WriteSnapshotTo(sink))
	rig.Must(t, closer.Close())
	if err := n.open(1); wire.CodeOf(err) != wire.Code_WRONG_VERSION || strings.Contains(err.Error(), "remove this node's") {
		t.Errorf("%v", err)
	}
}
