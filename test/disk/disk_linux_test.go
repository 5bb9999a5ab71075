package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// TestFillAndDelete: clients write until the cluster refuses and beyond, and delete most of the data. The cluster then
// gives its disk back and grows again. The refusals come from the default budget, or from the disks.
func TestFillAndDelete(t *testing.T) {
	for _, run := range []struct {
		name      string
		volumeMiB int
		flags     []string
	}{
		{"default budget", 1024, nil},
		{"budget above the disk", 512, []string{"--set", "disk-budget=10GiB"}},
	} {
		t.Run(run.name, func(t *testing.T) {
			c := startCluster(t, [...]int{run.volumeMiB, run.volumeMiB, run.volumeMiB}, run.flags...)
			l := &load{c: c}
			l.fillUntilRefused()
			l.overwrite()
			l.fillUntilRefused()
			l.remove(20)
			c.awaitSmallFiles(l.liveBytes())
			l.awaitGrowth()
			l.check()
			c.awaitStatus(
				"healthy, with a backup",
				c.Nodes[0],
				func(st admin.Status, _ admin.NodeStatus) bool { return st.Healthy && !st.Backup.Last.IsZero() },
			)
			c.verify()
		})
	}
}

// TestHalfFullDisk: after a deletion, the remaining values are larger than the free space. A compaction that copies them
// would fill the disk, and stop the node.
func TestHalfFullDisk(t *testing.T) {
	c := startCluster(t, [...]int{512, 512, 512}, "--set", "disk-budget=10GiB")
	l := &load{c: c}
	l.fillUntil(func() bool { return l.written.Load() > 330*mib })
	l.remove(2)
	c.await("the disk is given back", func() error {
		for _, n := range c.Nodes {
			c.checkNeverFull(n)
			if used := c.usedBytes(n); used > 300*mib {
				return fmt.Errorf("%s uses %d MiB", n.Name, used/mib)
			}
		}
		return nil
	})
	l.check()
}

func hasFault(n admin.NodeStatus, code string) bool {
	return slices.ContainsFunc(n.Faults, func(f admin.Fault) bool { return f.Code == code })
}

// TestOneSmallDisk: the cluster outgrows the disk of its leader, which steps aside and then counts as down. It catches up
// when the data has been deleted.
func TestOneSmallDisk(t *testing.T) {
	c := startCluster(t, [...]int{512, 2048, 2048}, "--set", "disk-budget=10GiB")
	small, l := c.Nodes[0], &load{c: c}
	c.makeLeader(small)
	l.fillUntil(func() bool { return c.usedBytes(small) > 420*mib })
	c.awaitStatus("the low node has stepped aside", small, func(st admin.Status, n admin.NodeStatus) bool {
		return !st.Healthy && hasFault(n, admin.FaultDiskLow) && n.Sessions == 0 && st.Leader != "" && st.Leader != small.Name
	})
	l.fillUntil(func() bool { return l.written.Load() > 600*mib })
	c.awaitStatus("the full node counts as down", small, func(st admin.Status, n admin.NodeStatus) bool {
		return hasFault(n, "disk_full") && st.FailureTolerance == 0
	})
	if n := l.refusals.Load(); n > 0 {
		t.Errorf("%d writes were refused, although two of three voters have space", n)
	}
	l.remove(40)
	c.awaitStatus(
		"the node has caught up",
		small,
		func(st admin.Status, n admin.NodeStatus) bool { return st.Healthy && n.State == "active" },
	)
	c.awaitSmallFiles(l.liveBytes())
	l.check()
	c.verify()
}

// TestAnotherProgramFillsTheDisks: all nodes start on disks without a free byte, and delete data.
func TestAnotherProgramFillsTheDisks(t *testing.T) {
	c := startCluster(t, [...]int{512, 512, 512})
	l := &load{c: c}
	l.fillUntil(func() bool { return l.written.Load() > 100*mib })
	c.Stop(false)
	var others []string
	for _, n := range c.Nodes {
		others = append(others, c.fillToLastByte(n))
		rig.Must(t, c.StartNode(n))
	}
	c.awaitStatus("the cluster is short of disk", c.Nodes[0], func(st admin.Status, _ admin.NodeStatus) bool { return st.ShortOfDisk })
	l.overwrite()
	l.remove(20)
	l.awaitGrowth()
	l.check()
	for _, path := range others {
		rig.Must(t, os.Remove(path))
	}
	c.await("the ballast is back", func() error {
		_, err := os.Stat(c.dir(c.Nodes[0]) + "/ballast")
		return err
	})
	c.verify()
}

func (c *cluster) makeLeader(n *localcluster.Node) {
	c.await(n.Name+" leads", func() error {
		return c.WithAdmin(c.t.Context(), func(ctx context.Context, a *admin.Client) error {
			if st, err := a.Status(ctx); err != nil || st.Leader == n.Name {
				return err
			}
			return cmp.Or(a.TransferLeader(ctx), errors.New("another node leads"))
		})
	})
}
