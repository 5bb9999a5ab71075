package backup_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	// lossMax is the age from which an acknowledged write must survive the loss of all disks, if the target works.
	lossMax = 20 * time.Second
	// loadFor is how long the load runs before and after the leader is killed.
	loadFor = 17 * time.Second
)

// counter is a session that counts, and the times at which each count was acknowledged.
type counter struct {
	session *baton.Session
	cell    string
	acked   []time.Time
}

func dial(t *testing.T, c *localcluster.Cluster) *baton.Client {
	client, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// openCounters opens sessions that have counted to 1.
func openCounters(t *testing.T, c *localcluster.Cluster) (list []*counter) {
	client, prefix := dial(t, c), time.Now().UnixNano()
	for i := range sessions {
		s, err := client.Open(t.Context(), baton.OpenOptions{ID: fmt.Sprint(prefix, "-", i), TTL: time.Hour})
		rig.Must(t, err)
		_, _, err = s.Incr(t.Context(), "n", 1)
		rig.Must(t, err)
		var info admin.SessionInfo
		rig.Must(t, runBaton(&info, "session", "show", s.ID()))
		list = append(list, &counter{s, info.Cell, []time.Time{time.Now()}})
	}
	return list
}

func (c *counter) countUntil(ctx context.Context) {
	for tick := time.Tick(callEvery); ; <-tick {
		if _, _, err := c.session.Incr(ctx, "n", 1); err != nil {
			return
		}
		c.acked = append(c.acked, time.Now())
	}
}

func awaitShipped(t *testing.T, c *localcluster.Cluster) {
	t.Helper()
	rig.Await(t, "a backup of all writes", func() error {
		st, err := c.Status(t.Context())
		if b := st.Backup; err == nil && (!st.HasAllChains() || b.UnarchivedUS > 0) {
			err = fmt.Errorf("%+v", b)
		}
		return err
	})
}

// destroy kills all nodes, and deletes their data but for that of the survivors.
func destroy(t *testing.T, c *localcluster.Cluster, survivors ...*localcluster.Node) {
	c.Stop(false)
	for _, n := range c.Nodes {
		if !slices.Contains(survivors, n) {
			rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, n.Name)))
		}
	}
}

// restoreAll restores each cell into its first node from the backup of a cluster in the bucket, and starts all nodes.
func restoreAll(t *testing.T, c *localcluster.Cluster, store *store, cluster string) {
	var further []string
	for i := 0; i < len(c.Nodes); i += localcluster.Size {
		n := c.Nodes[i]
		args := []string{"snapshot", "restore", location, "--backup-endpoint", store.endpoint, "--from-cluster", cluster}
		args = append(args, "--name", n.Name, "--data", filepath.Join(c.Dir, n.Name), "--mgmt-addr", n.Mgmt)
		if n.Cell != "" {
			args = append(append(args, "--cell", n.Cell), further...)
		}
		var out recovery.Restored
		rig.Must(t, runBaton(&out, args...))
		t.Logf("cell %q has reached index %d, of %v; earlier than asked for: %v", n.Cell, out.ReachedIndex, out.ReachedTime, out.IsEarlier)
		further = []string{"--cluster-id", out.ClusterID, "--at", out.At.Format(time.RFC3339Nano)}
	}
	rig.Must(t, c.Run(t.Context()))
}

// checkCounters checks that each counter has the counts that were acknowledged before a time. It logs the age at lost of the
// oldest count that is missing.
func checkCounters(t *testing.T, c *localcluster.Cluster, counters []*counter, before, lost time.Time) {
	var oldest time.Duration
	for _, counter := range counters {
		var export struct{ Data []struct{ JSON int } }
		rig.Await(t, "the session", func() error { return runBaton(&export, "export", "--session", counter.session.ID()) })
		if n := export.Data[0].JSON; n < len(counter.acked) {
			oldest = max(oldest, lost.Sub(counter.acked[n]))
			if counter.acked[n].Before(before) {
				t.Errorf("%s has %d of %d counts, and lacks one of %v", counter.session.ID(), n, len(counter.acked), counter.acked[n])
			}
		}
	}
	t.Logf("the oldest lost write was acknowledged %v before the end", oldest.Round(time.Millisecond))
}

// loseAllDisks destroys a cluster while the counters of its first cell count, and restores it.
func loseAllDisks(t *testing.T, c *localcluster.Cluster, store *store) {
	awaitShipped(t, c)
	counters := openCounters(t, c)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	for _, counter := range counters {
		if counter.cell != "b" {
			load.Go(func() { counter.countUntil(ctx) })
		}
	}
	time.Sleep(loadFor)
	var st admin.Status
	rig.Must(t, runBaton(&st, "status"))
	c.Node(st.Leader).Process.Kill()
	rig.Must(t, c.StartNode(c.Node(st.Leader)))
	time.Sleep(loadFor)
	lost := time.Now()
	destroy(t, c)
	stop()
	load.Wait()
	restoreAll(t, c, store, st.ClusterID)
	checkCounters(t, c, counters, store.proxy.goBack(lost, lossMax), lost)
}

func needStore(t *testing.T) (*store, *localcluster.Cluster) {
	if os.Getenv("BATON_BACKUP") == "" {
		t.Skip("needs an S3 server: make test-backup")
	}
	store := startStore(t)
	return store, newCluster(t, "--set", "backup-to="+location, "--set", "backup-endpoint="+store.endpoint)
}

// TestAllDisksAreLost also restores the chain that begins after a restore, and the one that begins after a recovery.
func TestAllDisksAreLost(t *testing.T) {
	store, c := needStore(t)
	rig.Must(t, c.Run(t.Context()))
	loseAllDisks(t, c, store)

	var counters []*counter
	restoreNewChain := func() {
		counters = append(counters, openCounters(t, c)...)
		awaitShipped(t, c)
		rig.Must(t, runBaton(nil, "snapshot", "verify", location, "--backup-endpoint", store.endpoint, "--live"))
		st, err := c.Status(t.Context())
		rig.Must(t, err)
		destroy(t, c)
		restoreAll(t, c, store, st.ClusterID)
		checkCounters(t, c, counters, time.Now(), time.Now())
	}
	restoreNewChain()
	destroy(t, c, c.Nodes[0])
	rig.Must(t, runBaton(nil, "recover", "--data", filepath.Join(c.Dir, c.Nodes[0].Name), "--yes"))
	rig.Must(t, c.Run(t.Context()))
	restoreNewChain()
}

// TestAllDisksOfTwoCellsAreLost: the cell b is idle, and its nodes have no settings for backups.
func TestAllDisksOfTwoCellsAreLost(t *testing.T) {
	store, c := needStore(t)
	added, err := c.AddCell("b")
	rig.Must(t, err)
	for _, n := range added {
		n.Args = append(n.Args, "--profile", "lan", "--supervise=false")
	}
	rig.Must(t, c.Run(t.Context()))
	rig.Must(t, c.Balance(t.Context()))
	t.Setenv("BATON_ADDR", strings.Join(c.MgmtAddrs(), ","))
	loseAllDisks(t, c, store)
}

// TestAllDisksAreRolledBack: the bucket has what the nodes have lost, and the nodes leave it alone.
func TestAllDisksAreRolledBack(t *testing.T) {
	store, c := needStore(t)
	rig.Must(t, c.Run(t.Context()))
	awaitShipped(t, c)
	c.Stop(false)
	image := t.TempDir()
	for _, n := range c.Nodes {
		rig.Must(t, exec.Command("cp", "-a", filepath.Join(c.Dir, n.Name), image).Run())
	}
	rig.Must(t, c.Run(t.Context()))
	counters := openCounters(t, c)
	awaitShipped(t, c)

	var st admin.Status
	for _, keepsInode := range []bool{true, false} { // a rollback, and then a clone
		c.Stop(false)
		for _, n := range c.Nodes {
			dir := filepath.Join(c.Dir, n.Name)
			former := filepath.Join(t.TempDir(), n.Name)
			rig.Must(t, os.Rename(dir, former))
			rig.Must(t, exec.Command("cp", "-a", filepath.Join(image, n.Name), dir).Run())
			if keepsInode {
				rig.Must(t, os.Rename(filepath.Join(former, "lock"), filepath.Join(dir, "lock")))
			}
			rig.Must(t, c.StartNode(n))
		}
		rig.Await(t, "the halt", func() (err error) {
			st, err = c.Status(t.Context())
			if err == nil && (st.Healthy || !st.Backup.Halted || strings.Contains(st.Backup.Error, "another history") != keepsInode) {
				err = fmt.Errorf("%+v", st.Backup)
			}
			return err
		})
	}
	destroy(t, c)
	restoreAll(t, c, store, st.ClusterID)
	checkCounters(t, c, counters, time.Now(), time.Now())
}

// TestOneMovedNodeNeedsNoOperator: the uploads of the other nodes show that the moved node has their history.
func TestOneMovedNodeNeedsNoOperator(t *testing.T) {
	_, c := needStore(t)
	rig.Must(t, c.Run(t.Context()))
	for _, n := range c.Nodes {
		awaitShipped(t, c)
		n.Process.Kill()
		dir, former := filepath.Join(c.Dir, n.Name), filepath.Join(t.TempDir(), n.Name)
		rig.Must(t, os.Rename(dir, former))
		rig.Must(t, exec.Command("cp", "-a", former, dir).Run())
		rig.Must(t, c.StartNode(n))
		rig.Await(t, "the node's uploads", func() error {
			st, err := c.Status(t.Context())
			if err == nil && (!st.Healthy || len(st.Backup.Unreachable) > 0 || st.Backup.UnarchivedUS > 0) {
				err = fmt.Errorf("%+v", st.Backup)
			}
			return err
		})
	}
}
