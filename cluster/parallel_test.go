package cluster

import (
	"io"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
)

// countingDisk counts the appends whose sync was left for later.
type countingDisk struct{ unsynced atomic.Int64 }

type countingLog struct {
	raftlog.UnsyncedStore
	disk *countingDisk
}

func (d *countingDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := raftlog.WALDisk{}.Open(dir)
	if err != nil {
		return nil, nil, nil, nil, err
	}
	return countingLog{logs.(raftlog.UnsyncedStore), d}, stable, snaps, closer, nil
}

// IsMonotonic must not be hidden by a wrapper.
func (countingLog) IsMonotonic() bool { return true }

func (l countingLog) StoreUnsynced(logs []*raft.Log) (func() error, error) {
	l.disk.unsynced.Add(1)
	return l.UnsyncedStore.StoreUnsynced(logs)
}

// TestLeaderSyncsWhileItSends: with others; a server that is alone syncs first.
func TestLeaderSyncsWhileItSends(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		disks := map[string]*countingDisk{}
		nodes := newCluster(t, size, func(c *Config) {
			d := &countingDisk{}
			c.Disk, disks[c.Name] = d, d
		})
		unsynced := func() (sum int64) { // of whoever led meanwhile: a follower syncs first
			for _, d := range disks {
				sum += d.unsynced.Load()
			}
			return sum
		}
		before := unsynced()
		for range 10 {
			_, err := nodes[0].c.ProposeWait(testCtx(t), tick())
			rig.Must(t, err)
		}
		early := unsynced() - before
		if (early >= 10) != (size > 1) {
			t.Errorf("of %d: the leader sent %d of 10 entries before they were synced", size, early)
		}
		sameState(t, nodes)
	}
}
