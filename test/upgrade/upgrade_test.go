// Package upgrade_test rolls a live cluster between a release and this build, which has a higher feature level.
package upgrade_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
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
	"github.com/baton-cluster/baton/test/rig"
)

const (
	root     = "../.."
	sessions = 12
	// releaseVersion is the last release with a lower feature level. The programs in testdata use its API.
	releaseVersion = "0.3.0"
	// hangLimit bounds each part of the test after the builds.
	hangLimit = 5 * time.Minute
	// finalizeTime is about as long as a finalization takes.
	finalizeTime = 10 * time.Millisecond
)

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// releaseCommit returns the commit in BATON_RELEASE, or that of releaseVersion in the file RELEASE.
func releaseCommit(t *testing.T) string {
	text, err := os.ReadFile(filepath.Join(root, "RELEASE"))
	rig.Must(t, err)
	var commit string
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) == 2 && words[0] == releaseVersion {
			commit = words[1]
		}
	}
	return cmp.Or(os.Getenv("BATON_RELEASE"), commit)
}

// buildBoth builds the release, and this tree. src is the release's tree, with the clients of testdata.
func buildBoth(t *testing.T) (release, next, src string) {
	release, next, src = buildNodes(t)
	rig.Must(t, os.CopyFS(filepath.Join(src, "clients"), os.DirFS("testdata")))
	rig.Must(t, os.Rename(filepath.Join(src, "clients", "client.go"), filepath.Join(src, "cmd", "client.go")))
	run(t, src, "go", "build", "-trimpath", "-o", "client", "cmd/client.go")
	return release, next, src
}

// buildNodes builds the node of the release, and that of this tree. src is the release's tree.
func buildNodes(t *testing.T) (release, next, src string) {
	dir := t.TempDir()
	release, next, src = filepath.Join(dir, "release"), filepath.Join(dir, "next"), filepath.Join(dir, "src")
	run(t, root, "git", "archive", "--prefix", "src/", "-o", filepath.Join(dir, "src.tar"), releaseCommit(t))
	run(t, dir, "tar", "xf", "src.tar")
	run(t, src, "go", "build", "-trimpath", "-o", release, "./cmd/baton")
	run(t, root, "go", "build", "-trimpath", "-o", next, "./cmd/baton")
	return release, next, src
}

// cluster is nodes whose program is a link, so that each start can use another build.
type cluster struct {
	*localcluster.Cluster
	t        *testing.T
	ctx      context.Context
	link     string
	counters int64 // sessions that count increments
	acked    atomic.Int64
	clients  []*clientProcess
	token    string // of the HTTP API
}

func (c *cluster) use(build string) {
	_ = os.Remove(c.link)
	rig.Must(c.t, os.Symlink(build, c.link))
}

// restart restarts nodes with a build, one after the other.
func (c *cluster) restart(build string, nodes ...*localcluster.Node) {
	c.t.Helper()
	c.use(build)
	for _, n := range nodes {
		rig.Must(c.t, n.Process.Terminate(time.Minute))
		rig.Must(c.t, c.StartNode(n))
		rig.Must(c.t, c.WaitHealthy(c.ctx, time.Minute))
	}
}

// roll is restart, but lets each node serve some calls of the load.
func (c *cluster) roll(build string, nodes ...*localcluster.Node) {
	c.t.Helper()
	for _, n := range nodes {
		c.restart(build, n)
		c.awaitCalls()
	}
}

// crash kills a node, and starts it again when the others have served its sessions.
func (c *cluster) crash(n *localcluster.Node) {
	c.t.Helper()
	n.Process.Kill()
	c.awaitCalls()
	rig.Must(c.t, c.StartNode(n))
	rig.Must(c.t, c.WaitHealthy(c.ctx, time.Minute))
}

func (c *cluster) leader() *localcluster.Node {
	c.t.Helper()
	st, err := c.Status(c.ctx)
	rig.Must(c.t, err)
	return c.Node(st.Leader)
}

// finalizeThroughCrash kills the leader while it is asked to finalize the upgrade, and then asks the next leader.
func (c *cluster) finalizeThroughCrash() {
	c.t.Helper()
	leader := c.leader()
	a, err := admin.Dial(c.ctx, admin.Config{Addrs: []string{leader.Mgmt}, PKI: c.PKI})
	rig.Must(c.t, err)
	defer a.Close()
	first := make(chan error, 1)
	go func() {
		_, err := a.FinalizeUpgrade(c.ctx)
		first <- err
	}()
	delay := rand.N(finalizeTime)
	time.Sleep(delay)
	c.crash(leader)
	c.t.Logf("the leader was killed %v into the finalization, which returned %v", delay, <-first)
	rig.Must(c.t, c.finalize())
}

// awaitCalls waits until each client has made some more calls.
func (c *cluster) awaitCalls() {
	c.t.Helper()
	before := c.acked.Load()
	for _, p := range c.clients {
		before := p.rounds.Load()
		c.await("calls of the client processes", func() bool { return p.rounds.Load() > before+3 })
	}
	c.await("calls", func() bool { return c.acked.Load() >= before+10*c.counters })
}

// checkNewFeatures sets the backup policy through each node. From feature level 3 on, the policy records who has set it. Until
// then the release must be able to apply the change, and to read the state.
func (c *cluster) checkNewFeatures() {
	c.t.Helper()
	for _, n := range c.Nodes {
		a, err := admin.Dial(c.ctx, admin.Config{Addrs: []string{n.Mgmt}, PKI: c.PKI})
		rig.Must(c.t, err)
		_, err = a.SetBackupPolicy(c.ctx, admin.BackupPolicyChange{Target: new(filepath.Join(c.Dir, "backups"))})
		rig.Must(c.t, errors.Join(err, a.Close()))
	}
}

// checkQuotasAreAdvised checks that the upgrade has set no quota for users, and that the status advises one.
func (c *cluster) checkQuotasAreAdvised() {
	c.t.Helper()
	st, err := c.Status(c.ctx)
	if err != nil || st.AdvisedQuota.Sessions == 0 || st.AdvisedQuota.Bytes == 0 {
		c.t.Fatalf("the status advises %+v: %v", st.AdvisedQuota, err)
	}
}

// balance gives the cell b its share, and checks that sessions of each kind of client have moved there.
func (c *cluster) balance(prefixes ...string) {
	c.t.Helper()
	run(c.t, ".", c.link, "cells", "balance", "--pki", c.PKI, "--addr", strings.Join(c.MgmtAddrs(), ","))
	rig.Must(c.t, c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) error {
		for _, prefix := range prefixes {
			for i, cell := 0, ""; cell != "b"; i++ {
				s, err := a.Session(ctx, fmt.Sprint(prefix, i))
				cell = s.Cell
				if err != nil {
					return fmt.Errorf("no session %s* is in the new cell: %w", prefix, err)
				}
			}
		}
		return nil
	}))
	c.awaitCalls()
}

func (c *cluster) await(what string, ok func() bool) {
	c.t.Helper()
	rig.Timeout(hangLimit).Eventually(c.t, what, func() bool { return ok() || c.ctx.Err() != nil })
	rig.Must(c.t, context.Cause(c.ctx))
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
	rig.Must(c.t, err)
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
	rig.Must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var data []byte
			data, err = os.ReadFile(path)
			files[path] = sha256.Sum256(data)
		}
		return err
	}))
	return files
}

// newCluster prepares three nodes of the release, which end with the test.
func newCluster(ctx context.Context, t *testing.T, release string) *cluster {
	c := &cluster{t: t, ctx: ctx, link: filepath.Join(t.TempDir(), "baton")}
	c.use(release)
	var err error
	c.Cluster, err = localcluster.New(c.link, "", 0)
	rig.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			c.KeepDir()
			t.Logf("the load: %v; data and logs are in %s", context.Cause(ctx), c.Dir)
		}
		c.Close()
	})
	c.EnableWeb()
	return c
}

func TestUpgrade(t *testing.T) {
	if os.Getenv("BATON_UPGRADE") == "" {
		t.Skip("builds two programs: make test-upgrade")
	}
	release, next, src := buildBoth(t)
	t.Run("under load", func(t *testing.T) { upgradeAndGrow(t, release, next, src) })
	t.Run("apps", func(t *testing.T) { upgradeWithApps(t, release, next, src) })
	t.Run("tasks", func(t *testing.T) { upgradeWithTasks(t, src) })
	t.Run("backups", func(t *testing.T) { upgradeWithBackups(t, release, next) })
	t.Run("exhausted budget", func(t *testing.T) { upgradeWithExhaustedBudget(t, release, next) })
	t.Run("low disk", func(t *testing.T) { upgradeWithLowDisk(t, release, next) })
}

func upgradeAndGrow(t *testing.T, release, next, src string) {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	load, ctx := errgroup.WithContext(ctx)
	c := newCluster(ctx, t, release)
	rig.Must(t, c.Run(ctx))
	st, err := c.Status(ctx)
	rig.Must(t, err)
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	stop := make(chan struct{})
	for range sessions {
		s, err := client.Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		c.counters++
		load.Go(func() error { return c.count(s, stop) })
	}
	c.startClient(load, nil, append([]string{filepath.Join(src, "client"), c.PKI}, c.UserAddrs(1)...)...)
	c.startClient(
		load,
		nil,
		append([]string{"node", "--experimental-websocket", filepath.Join(src, "clients", "client.mjs")}, c.WebURLs()...)...)
	c.awaitCalls()
	c.token = c.createToken(admin.APITokenRequest{Name: "upgrade", Prefix: "keyed-"})
	c.incrWithKey(1, false)
	added, err := c.AddCell("b")
	rig.Must(t, err)
	for _, n := range added {
		n.Args = append(n.Args, "--web")
	}
	all := c.Nodes
	c.Nodes = all[:localcluster.Size] // the second cell starts after the upgrade

	c.roll(next, c.Nodes[:2]...)
	if err := c.finalize(); wire.CodeOf(err) != wire.Code_WRONG_VERSION || !strings.Contains(err.Error(), "n3") {
		t.Fatalf("finalizing with an old node: %v", err)
	}
	rig.Must(t, os.Mkdir(filepath.Join(c.Dir, "backups"), 0o700))
	c.checkNewFeatures()
	c.crash(c.Nodes[0]) // a node of the release applies the failover
	c.roll(next, c.Nodes[2])
	c.checkNewFeatures()
	c.incrWithKey(2, false)
	c.verify(st.FeatureLevel)
	backup := filepath.Join(t.TempDir(), "backup")
	run(t, ".", next, "snapshot", "save", backup, "--pki", c.PKI, "--addr", c.Nodes[0].Mgmt)
	run(t, ".", release, "snapshot", "inspect", backup)

	c.roll(release, c.Nodes...)
	c.verify(st.FeatureLevel)

	c.roll(next, c.Nodes...)
	c.crash(c.leader())
	c.verify(st.FeatureLevel)
	c.finalizeThroughCrash()
	for _, n := range c.Nodes { // so that heirs get the sessions of all clients
		c.crash(n)
	}
	c.checkNewFeatures()
	c.checkQuotasAreAdvised()
	c.incrWithKey(3, false)
	c.Nodes = all
	rig.Must(t, c.Run(ctx))
	c.balance("keyed-", "go-", "js-")
	for n := 1; n <= 4; n++ {
		c.incrWithKey(n, n < 4)
	}
	c.verify(wire.FeatureLevel)

	c.checkRefusedData(release)
	c.roll(next, added[0])
	c.verify(wire.FeatureLevel)
	close(stop)
	c.stopClients()
	rig.Must(t, load.Wait())
	t.Logf("%d calls, none lost or doubled", c.acked.Load())
}

// checkRefusedData checks that the release refuses the directory of n1, and that the newer build still runs on it.
func (c *cluster) checkRefusedData(release string) {
	t, n, data := c.t, c.Nodes[0], filepath.Join(c.Dir, "n1")
	rig.Must(t, n.Process.Terminate(time.Minute))
	before := digestFiles(t, data)
	old := exec.CommandContext(c.ctx, release, n.Args...)
	old.Env = []string{}
	out, err := old.CombinedOutput()
	if err == nil || bytes.Count(out, []byte("\n")) != 1 || !bytes.Contains(out, []byte("feature level")) {
		t.Errorf("the release on newer data: %v\n%s", err, out)
	}
	if !maps.Equal(before, digestFiles(t, data)) {
		t.Error("the release has changed a directory that it cannot read")
	}
	rig.Must(t, c.StartNode(n))
	rig.Must(t, c.WaitHealthy(c.ctx, time.Minute))
}
