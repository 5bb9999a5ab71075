package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLogWaitsForTheArchiveWithinItsBound: nothing ships the log here, as if the target were dead.
func TestLogWaitsForTheArchiveWithinItsBound(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, func(c *Config) {
		steady(c)
		c.Disk = raftlog.WALDisk{SegmentBytes: 1 << 20}
		c.log = group.LogLimits{Entries: 8192, Bytes: 1 << 20, Trailing: 1, TrailingBytes: 1 << 20}
	})[0]
	policy := &wire.BackupPolicy{Target: "/dead", IntervalUs: uint64(wire.BackupIntervalDefault.Microseconds())}
	res, err := n.c.ProposeWait(
		testCtx(t),
		&wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: &wire.SetBackupPolicy{Policy: policy}}},
	)
	rig.Must(t, err)
	needed := res[0].GetPosition()>>state.PositionBits + 1
	w := register(t, n, "worker")
	epoch, seq := w.session(t, n, "s"), uint64(0)
	isKeptAfter := func(writes int) bool {
		for range writes {
			seq++
			w.put(t, n, epoch, seq, "key", make([]byte, 250_000))
		}
		rig.Must(t, n.c.TakeSnapshot())
		first, err := n.c.log.FirstIndex()
		rig.Must(t, err)
		return first <= needed
	}
	if !isKeptAfter(10) {
		t.Error("the log was trimmed within its bound")
	}
	if isKeptAfter(30) {
		t.Error("the log has grown beyond its bound")
	}
}
