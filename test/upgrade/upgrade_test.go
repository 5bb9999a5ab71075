// Package upgrade_test rolls a live cluster between the last release and a build of a higher feature level.
package upgrade_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	root     = "../.."
	sessions = 12
	// hangLimit bounds the test after its builds.
	hangLimit = 5 * time.Minute
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// buildBoth builds the commit in the file RELEASE, or in BATON_RELEASE, and this tree with the next feature level.
func buildBoth(t *testing.T) (release, next string) {
	commit := os.Getenv("BATON_RELEASE")
	if commit == "" {
		text, err := os.ReadFile(filepath.Join(root, "RELEASE"))
		must(t, err)
		words := strings.Fields(string(text))
		commit = words[len(words)-1]
	}
	dir := t.TempDir()
	release, next = filepath.Join(dir, "release"), filepath.Join(dir, "next")
	run(t, root, "git", "archive", "--prefix", "src/", "-o", filepath.Join(dir, "src.tar"), commit)
	run(t, dir, "tar", "xf", "src.tar")
	run(t, filepath.Join(dir, "src"), "go", "build", "-trimpath", "-o", release, "./cmd/node")
	run(t, root, "go", "build", "-trimpath", "-tags", "baton_nextlevel", "-o", next, "./cmd/node")
	return release, next
}

// cluster is three nodes whose program is a link, so that each start can use another build.
type cluster struct {
	*localcluster.Cluster
	t     *testing.T
	ctx   context.Context
	link  string
	acked atomic.Int64
}

func (c *cluster) use(build string) {
	_ = os.Remove(c.link)
	must(c.t, os.Symlink(build, c.link))
}

// roll restarts nodes with a build, one after the other, and lets each serve some calls.
func (c *cluster) roll(build string, nodes ...*localcluster.Node) {
	c.t.Helper()
	c.use(build)
	for _, n := range nodes {
		must(c.t, n.Process.Terminate(time.Minute))
		must(c.t, c.StartNode(n))
		must(c.t, c.WaitHealthy(c.ctx, time.Minute))
		before := c.acked.Load()
		c.await("calls", func() bool { return c.acked.Load() > before+10*sessions })
	}
}

func (c *cluster) await(what string, ok func() bool) {
	c.t.Helper()
	for !ok() {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-c.ctx.Done():
			c.t.Fatalf("waiting for %s: %v", what, context.Cause(c.ctx))
		}
	}
}

func (c *cluster) logged(n *localcluster.Node, text string) bool {
	log, err := os.ReadFile(n.Log)
	must(c.t, err)
	return bytes.Contains(log, []byte(text))
}

func (c *cluster) finalize() error {
	return c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.FinalizeUpgrade(ctx)
		return err
	})
}

// verify checks the cluster's level, and that its nodes have equal state hashes.
func (c *cluster) verify(level uint32) {
	c.t.Helper()
	st, err := c.Status(c.ctx)
	must(c.t, err)
	if st.FeatureLevel != level {
		c.t.Fatalf("the cluster has feature level %d, want %d", st.FeatureLevel, level)
	}
	run(c.t, ".", c.link, "verify", "--once", "--pki", c.PKI, "--addr", strings.Join(c.MgmtAddrs(), ","))
}

// count increments a session's counter until stop is closed. Each reply must be the next number.
func (c *cluster) count(s *baton.Session, stop <-chan struct{}) error {
	for want := int64(1); ; want++ {
		if n, _, err := s.Incr(c.ctx, "n", 1); err != nil || n != want {
			return fmt.Errorf("call %d of %s returned %d, %v", want, s.ID(), n, err)
		}
		c.acked.Add(1)
		select {
		case <-stop:
			return nil
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func digestFiles(t *testing.T, dir string) map[string][32]byte {
	files := map[string][32]byte{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var data []byte
			data, err = os.ReadFile(path)
			files[path] = sha256.Sum256(data)
		}
		return err
	}))
	return files
}

func TestForwardBackAndFinalize(t *testing.T) {
	if os.Getenv("BATON_UPGRADE") == "" {
		t.Skip("builds two programs: make test-upgrade")
	}
	release, next := buildBoth(t)
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	load, ctx := errgroup.WithContext(ctx)
	c := &cluster{t: t, ctx: ctx, link: filepath.Join(t.TempDir(), "baton")}
	c.use(release)
	var err error
	c.Cluster, err = localcluster.New(c.link, "", 0)
	must(t, err)
	defer c.Close()
	must(t, c.Run(ctx))
	st, err := c.Status(ctx)
	must(t, err)
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	must(t, err)
	defer client.Close()
	stop := make(chan struct{})
	for range sessions {
		s, err := client.Open(ctx, baton.OpenOptions{})
		must(t, err)
		load.Go(func() error { return c.count(s, stop) })
	}

	c.roll(next, c.Nodes[:2]...)
	if err := c.finalize(); wire.CodeOf(err) != wire.Code_WRONG_VERSION || !strings.Contains(err.Error(), "n3") {
		t.Fatalf("finalizing with an old node: %v", err)
	}
	c.roll(next, c.Nodes[2])
	for _, n := range c.Nodes {
		c.await("a refused probe", func() bool { return c.logged(n, "outcome=upgrade_not_final") })
	}
	c.verify(st.FeatureLevel)
	backup := filepath.Join(t.TempDir(), "backup")
	run(t, ".", next, "snapshot", "save", backup, "--pki", c.PKI, "--addr", c.Nodes[0].Mgmt)
	run(t, ".", release, "snapshot", "inspect", backup)

	c.roll(release, c.Nodes...)
	c.verify(st.FeatureLevel)

	c.roll(next, c.Nodes...)
	must(t, c.finalize())
	for _, n := range c.Nodes {
		c.await("an applied probe", func() bool { return c.logged(n, "outcome=ok") })
	}
	c.verify(wire.FeatureLevel + 1)

	// The release refuses the directory now, and the newer build still runs on it.
	n, data := c.Nodes[0], filepath.Join(c.Dir, "n1")
	must(t, n.Process.Terminate(time.Minute))
	before := digestFiles(t, data)
	old := exec.CommandContext(ctx, release, n.Args...)
	old.Env = []string{}
	out, err := old.CombinedOutput()
	if err == nil || bytes.Count(out, []byte("\n")) != 1 || !bytes.Contains(out, []byte("feature level")) {
		t.Errorf("the release on newer data: %v\n%s", err, out)
	}
	if !maps.Equal(before, digestFiles(t, data)) {
		t.Error("the release has changed a directory that it cannot read")
	}
	must(t, c.StartNode(n))
	must(t, c.WaitHealthy(ctx, time.Minute))
	c.verify(wire.FeatureLevel + 1)
	close(stop)
	must(t, load.Wait())
	t.Logf("%d calls, none lost or doubled; the release said: %s", c.acked.Load(), out)
}
