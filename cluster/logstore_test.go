package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestSnapshotReplacesLog: each node installs a snapshot when its log is too old, and restarts.
func TestSnapshotReplacesLog(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	nodes := newCluster(t, 3, nil)
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.addr)
	}
	w := register(t, nodes[0], "worker")
	epoch := w.session(t, nodes[0], "s")
	seq := uint64(0)
	write := func(n *testNode) {
		for range 20 {
			seq++
			w.commit(t, n, w.write("s", epoch, seq))
		}
	}
	for i, away := range nodes {
		others := []*testNode{nodes[(i+1)%3], nodes[(i+2)%3]}
		write(others[0])
		away.close()
		waitReady(t, others...)
		write(others[0])
		sameState(t, others)
		for _, n := range others {
			_, applied, _ := n.c.FSM().HashAt(0)
			rig.Must(t, n.c.TakeSnapshot())
			// As after a long time: the log no longer has the entries that the
			// absent node needs.
			rig.Must(t, n.c.log.DeleteRange(1, applied-1))
		}
		for range 2 {
			away.mustOpen(3, addrs...)
			waitReady(t, nodes...)
			write(others[0])
			sameState(t, nodes)
			away.close()
		}
		away.mustOpen(3, addrs...)
		waitReady(t, nodes...)
	}
}
