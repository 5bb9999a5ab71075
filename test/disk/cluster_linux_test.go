package disk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/server/resources"
	"github.com/baton-cluster/baton/test/rig"
)

const mib = 1 << 20

// TestMain lets the test's program run as a node.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "start" {
		cli.Main(handlers.KV())
	}
	os.Exit(m.Run())
}

// cluster is three nodes, each on a volume of its own, which write a continuous backup.
type cluster struct {
	*localcluster.Cluster
	t      *testing.T
	client *baton.Client
}

func startCluster(t *testing.T, volumeMiB [localcluster.Size]int, flags ...string) *cluster {
	if os.Getenv("BATON_DISK") == "" {
		t.Skip("needs a mount namespace, and takes minutes: make test-disk")
	}
	nodes, err := localcluster.New("", t.TempDir(), 0)
	rig.Must(t, err)
	c := &cluster{Cluster: nodes, t: t}
	for i, n := range nodes.Nodes {
		rig.Must(t, os.Mkdir(c.dir(n), 0o700))
		rig.Must(t, syscall.Mount("small", c.dir(n), "tmpfs", 0, fmt.Sprintf("size=%dm,mode=700", volumeMiB[i])))
		t.Cleanup(func() { _ = syscall.Unmount(c.dir(n), syscall.MNT_DETACH) })
	}
	t.Cleanup(func() {
		for _, n := range nodes.Nodes {
			if t.Failed() && n.Process != nil {
				t.Logf("the log of %s ends with:\n%s", n.Name, n.Process.Tail(30))
			}
		}
		nodes.Close()
	})
	nodes.SetProfile("wan") // the machine may be busy
	nodes.AddFlags(
		"--supervise=false",
		"--set",
		"user-rate=none",
		"--set",
		"backup-encrypt-to=none",
		"--set",
		"backup-to="+t.TempDir(),
		"--set",
		"backup-retain=1m",
	)
	nodes.AddFlags(flags...)
	rig.Must(t, nodes.Run(t.Context()))
	c.client, err = baton.Dial(t.Context(), baton.ClientConfig{Addrs: nodes.UserAddrs(0), PKI: nodes.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = c.client.Close() })
	return c
}

func (c *cluster) dir(n *localcluster.Node) string { return filepath.Join(c.Dir, n.Name) }

// usedBytes returns the disk that the files of a node take, without its ballast.
func (c *cluster) usedBytes(n *localcluster.Node) (sum int64) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(c.dir(n), func(path string, _ fs.DirEntry, _ error) error {
		var st syscall.Stat_t
		if syscall.Stat(path, &st) == nil && !seen[st.Ino] && filepath.Base(path) != resources.BallastName {
			seen[st.Ino] = true
			sum += st.Blocks * 512
		}
		return nil
	})
	return sum
}

// fillToLastByte lets another program take all free space of a node's volume, and returns that program's file.
func (c *cluster) fillToLastByte(n *localcluster.Node) (path string) {
	path = filepath.Join(c.dir(n), "other")
	f, err := os.Create(path)
	rig.Must(c.t, err)
	defer f.Close()
	for piece := make([]byte, mib); err == nil; {
		_, err = f.Write(piece)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		c.t.Fatal(err)
	}
	return path
}

// await polls check until it returns nil, for at most two minutes. It fails at once if a node has ended.
func (c *cluster) await(what string, check func() error) {
	c.t.Helper()
	began := time.Now()
	rig.Await(c.t, what, func() error {
		c.checkRunning()
		return check()
	})
	c.t.Logf("%s after %v", what, time.Since(began).Round(time.Second))
}

func (c *cluster) checkRunning() {
	c.t.Helper()
	for _, n := range c.Nodes {
		if n.Process.Ended() {
			c.t.Fatalf("%s has ended: %s", n.Name, n.ExitReason())
		}
	}
}

// checkNeverFull fails the test if a node has run out of disk at any time.
func (c *cluster) checkNeverFull(n *localcluster.Node) {
	c.t.Helper()
	log, err := os.ReadFile(n.Log)
	rig.Must(c.t, err)
	if line := fullDiskLine.Find(log); line != nil {
		c.t.Fatalf("%s has filled its disk: %s", n.Name, line)
	}
}

var fullDiskLine = regexp.MustCompile(`the disk is (nearly )?full.*`)

// awaitStatus waits until check accepts the cluster's status, and that of one node.
func (c *cluster) awaitStatus(what string, of *localcluster.Node, check func(admin.Status, admin.NodeStatus) bool) {
	c.t.Helper()
	c.await(what, func() error {
		st, err := c.Status(c.t.Context())
		for _, n := range st.Nodes {
			if n.Name == of.Name && check(st, n) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("the leader is %s; %s", st.Leader, st.WhyUnhealthy(len(c.Nodes))))
	})
}

// awaitSmallFiles waits until each node uses at most twice the live bytes, and 256 MiB.
func (c *cluster) awaitSmallFiles(live int64) {
	c.t.Helper()
	var used []int64
	c.await("the disk is given back", func() error {
		used = nil
		for _, n := range c.Nodes {
			bytes := c.usedBytes(n)
			if bytes > 2*live+256*mib {
				return fmt.Errorf("%s uses %d MiB for %d MiB of data", n.Name, bytes/mib, live/mib)
			}
			used = append(used, bytes/mib)
		}
		return nil
	})
	c.t.Logf("the nodes use %v MiB for %d MiB of data", used, live/mib)
}

// verify compares the hashes of all replicas.
func (c *cluster) verify() {
	c.t.Helper()
	c.await("equal replicas", func() error {
		return c.WithAdmin(c.t.Context(), func(ctx context.Context, a *admin.Client) error {
			v, err := a.Verify(ctx)
			if err == nil && len(v.Violations) > 0 {
				c.t.Fatalf("verify: %v", v.Violations)
			}
			if err == nil && (!v.OK || len(v.Unreachable) > 0) {
				err = fmt.Errorf("%+v", v)
			}
			return err
		})
	})
}
