package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// test/recorded raises real clusters of level 5, and test/upgrade one in which a node still runs that release.

func TestOpenedDirectoryIsClosedToBuildsBelowThePeerLevel(t *testing.T) {
	t.Parallel()
	n := newTestNode(t, "n1")
	n.mustOpen(0, "127.0.0.1:1") // it finds no cluster, so no level rises
	n.close()
	record, err := datadir.OpenRecord(n.dir)
	rig.Must(t, err)
	rig.Must(t, record.RaiseLevel(wire.OldestLevel))
	n.mustOpen(0, "127.0.0.1:1")
	defer n.close()
	if level := n.c.record.Level(); level != wire.OldestPeerLevel {
		t.Errorf("the directory has level %d", level)
	}
}
