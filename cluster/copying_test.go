package cluster

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// Each node allocates a written value three times: in the entry, in the decoded command, and in the row. Forwarding
// allocates it in the call, in the received frame, and in the leader's command.
func TestLargeWriteIsCopiedThreeTimesAtEachNode(t *testing.T) {
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector changes the allocations")
	}
	const valueBytes, writes = 500 << 10, 8
	nodes := newCluster(t, 3, steady)
	leader, followers := leaderOf(t, nodes)
	w := register(t, leader, "worker")
	epoch, seq := w.session(t, leader, "large"), uint64(0)
	value := bytes.Repeat([]byte{1}, valueBytes)
	write := func(at *testNode) (allocated uint64) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range writes {
			seq++
			cmd := w.write("large", epoch, seq)
			cmd.GetWrite().Changes[0].Value = value
			cmd.GetWrite().Digest = wire.Digest(cmd.GetWrite())
			w.commit(t, at, cmd)
		}
		sameState(t, nodes)
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection takes the buffers
	for _, c := range []struct {
		name   string
		at     *testNode
		budget float64
	}{{"the leader", leader, 9.9}, {"a follower", followers[0], 12.9}} {
		// Buffers grow in the first rounds, and snapshots and write-backs fall into some others.
		least := write(c.at)
		for range 2 {
			least = min(least, write(c.at))
		}
		got := float64(least) / (writes * valueBytes)
		t.Logf("at %s: %.1f", c.name, got)
		if got > c.budget {
			t.Errorf("for a byte that is written at %s, three nodes allocate %.1f, want at most %v", c.name, got, c.budget)
		}
	}
}
