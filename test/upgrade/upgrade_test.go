// Package upgrade_test rolls a live cluster between the former release and this build, and runs the programs of that
// release against this build.
package upgrade_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	root = "../.."
	// formerCommit is release 0.7, and formerLevel its feature level.
	formerCommit = "095514cf"
	formerLevel  = 6
	// refusedRelease is the last release whose nodes cannot run beside this build.
	refusedRelease = "0.6.0"
	// hangLimit bounds each part of the test after the builds.
	hangLimit = 10 * time.Minute
	// finalizeTime is about as long as a finalization takes.
	finalizeTime = 40 * time.Millisecond
)

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// buildProgram builds the program of a source tree, and returns its path.
func buildProgram(t *testing.T, tree string) string { return buildPackage(t, tree, "cmd/baton") }

// buildPackage builds a directory of a source tree, or a package that the tree depends on.
func buildPackage(t *testing.T, tree, pkg string) string {
	if os.Getenv("BATON_UPGRADE") == "" {
		t.Skip("builds several programs: make test-upgrade")
	}
	if _, err := os.Stat(filepath.Join(tree, pkg)); err == nil {
		pkg = "./" + pkg
	}
	program := filepath.Join(t.TempDir(), "baton")
	run(t, tree, "go", "build", "-trimpath", "-o", program, pkg)
	return program
}

// checkOutRelease returns a source tree of the commit that the file RELEASE lists for a version.
func checkOutRelease(t *testing.T, version string) string {
	text, err := os.ReadFile(filepath.Join(root, "RELEASE"))
	rig.Must(t, err)
	_, rest, found := strings.Cut(string(text), "\n"+version+" ")
	if !found {
		t.Fatalf("RELEASE lacks the version %s", version)
	}
	commit, _, _ := strings.Cut(rest, "\n")
	return checkOut(t, commit)
}

func checkOut(t *testing.T, commit string) string {
	tree := t.TempDir()
	run(t, root, "git", "archive", "-o", filepath.Join(tree, "source.tar"), commit)
	run(t, tree, "tar", "xf", "source.tar")
	return tree
}

// cluster is nodes whose program is a link, so that each start can use another build.
type cluster struct {
	*localcluster.Cluster
	t    *testing.T
	ctx  context.Context
	link string
}

func (c *cluster) use(build string) {
	_ = os.Remove(c.link)
	rig.Must(c.t, os.Symlink(build, c.link))
}

func (c *cluster) await(what string, ok func() bool) {
	c.t.Helper()
	rig.Timeout(hangLimit).Eventually(c.t, what, func() bool { return ok() || c.ctx.Err() != nil })
	rig.Must(c.t, context.Cause(c.ctx))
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

// newCluster starts three nodes of a build, which end with the test.
func newCluster(ctx context.Context, t *testing.T, build string) *cluster {
	c := prepareCluster(ctx, t, build)
	rig.Must(t, c.Run(ctx))
	return c
}

// prepareCluster is newCluster, but starts no node.
func prepareCluster(ctx context.Context, t *testing.T, build string) *cluster {
	c := &cluster{t: t, ctx: ctx, link: filepath.Join(t.TempDir(), "baton")}
	c.use(build)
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
	return c
}

// wantRefusal runs a command of a build, which must fail with the given text.
func (c *cluster) wantRefusal(text, build string, args ...string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.ctx, build, args...)
	cmd.Env = []string{}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err == nil || c.ctx.Err() != nil || !strings.Contains(string(out), text) {
		c.t.Fatalf("%v: got %v, want a refusal with %q: %s", args, err, text, out)
	}
}

// checkRefusedData checks that a build refuses the directory of n1, and that the cluster's own build still runs on it.
func (c *cluster) checkRefusedData(text, build string) {
	c.t.Helper()
	n := c.Nodes[0]
	data := filepath.Join(c.Dir, n.Name)
	rig.Must(c.t, n.Process.Terminate(time.Minute))
	before := digestFiles(c.t, data)
	c.wantRefusal(text, build, n.Args...)
	if !maps.Equal(before, digestFiles(c.t, data)) {
		c.t.Error("the build has changed a directory that it cannot read")
	}
	rig.Must(c.t, c.Run(c.ctx))
}

// checkRefusedJoin checks that a new node of a build cannot join, and that the cluster keeps its nodes.
func (c *cluster) checkRefusedJoin(text, build string) {
	c.t.Helper()
	rig.Must(c.t, pki.Issue(c.PKI, "joiner", []string{localcluster.Host}))
	ports, err := localcluster.FindPorts(0)
	rig.Must(c.t, err)
	c.wantRefusal(text, build, "start", "--name", "joiner", "--data", c.t.TempDir(), "--pki", c.PKI,
		"--user-addr", localcluster.HostPort(ports[0].User), "--mgmt-addr", localcluster.HostPort(ports[0].Mgmt),
		"--join", strings.Join(c.MgmtAddrs(), ","), "--profile", "local")
	st, err := c.Status(c.ctx)
	if err != nil || len(st.Nodes) != localcluster.Size {
		c.t.Errorf("the cluster has the nodes %+v: %v", st.Nodes, err)
	}
}

// rollout changes the builds of a cluster under load, as docs/operations/upgrading.md says.
type rollout struct {
	*load
	names  map[string]string // of the builds
	builds map[string]string // by node
}

// start starts a node with a build, and checks the cluster afterwards.
func (r *rollout) start(n *localcluster.Node, build string) {
	r.t.Helper()
	r.use(build)
	r.builds[n.Name] = build
	rig.Must(r.t, r.StartNode(n))
	rig.Must(r.t, r.WaitHealthy(r.ctx, time.Minute))
	r.awaitSteps("the start of " + n.Name)
	r.run("verify --deep")
}

// restart stops nodes in order, one after the other, and starts them with a build.
func (r *rollout) restart(build string, nodes ...*localcluster.Node) {
	r.t.Helper()
	for _, n := range nodes {
		r.begin("restart " + n.Name + " with " + r.names[build])
		rig.Must(r.t, n.Process.Terminate(time.Minute))
		r.start(n, build)
	}
}

// crash kills a node, and starts it with a build when the others have taken over its sessions.
func (r *rollout) crash(build string, n *localcluster.Node) {
	r.t.Helper()
	r.begin("kill " + n.Name + ", and start it with " + r.names[build])
	n.Process.Kill()
	r.awaitSteps("the kill of " + n.Name)
	r.start(n, build)
}

// replace puts an empty node with a build in the place of a node of the first cell. It needs a snapshot of its leader.
func (r *rollout) replace(build string, n *localcluster.Node) {
	r.t.Helper()
	r.begin("replace " + n.Name + " by an empty node with " + r.names[build])
	rig.Must(r.t, n.Process.Terminate(time.Minute))
	r.awaitOutput("leave --dead "+n.Name, "")
	r.run("erase") // it trims the logs
	rig.Must(r.t, os.RemoveAll(filepath.Join(r.Dir, n.Name)))
	rig.Must(r.t, os.Rename(n.Log, n.Log+"."+r.names[r.builds[n.Name]]))
	r.start(n, build)
	log, err := os.ReadFile(n.Log)
	if err != nil || !strings.Contains(string(log), "restored a snapshot") {
		r.t.Fatalf("%s has got no snapshot: %v", n.Name, err)
	}
}

// leaderOfFirstCell asks n1, which is in that cell.
func (r *rollout) leaderOfFirstCell() *localcluster.Node {
	r.t.Helper()
	a := r.dialAdmin(r.Nodes[0])
	st, err := a.Status(r.ctx)
	rig.Must(r.t, err)
	return r.Node(st.Leader)
}

func (r *rollout) dialAdmin(n *localcluster.Node) *admin.Client {
	a, err := admin.Dial(r.ctx, admin.Config{Addrs: []string{n.Mgmt}, PKI: r.PKI})
	rig.Must(r.t, err)
	r.t.Cleanup(func() { _ = a.Close() })
	return a
}

// wantLevel checks the feature level that each node has applied.
func (r *rollout) wantLevel(want uint32) {
	r.t.Helper()
	for _, n := range r.Nodes {
		st, err := r.dialAdmin(n).InCell(cmp.Or(n.Cell, wire.FirstCellName)).Status(r.ctx)
		if err != nil || st.FeatureLevel != want {
			r.t.Fatalf("%s has feature level %d, want %d: %v", n.Name, st.FeatureLevel, want, err)
		}
	}
}

// wantNoFinalize checks that no node finalizes the upgrade while some node runs the former release.
func (r *rollout) wantNoFinalize() {
	r.t.Helper()
	for _, n := range r.Nodes {
		var err error
		r.await("no change of the servers", func() bool {
			_, err = r.dialAdmin(n).FinalizeUpgrade(r.ctx)
			return wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY
		})
		if wire.CodeOf(err) != wire.Code_WRONG_VERSION {
			r.t.Fatalf("finalizing at %s beside an older node: %v", n.Name, err)
		}
	}
}

// finalizeThroughCrash kills a leader while it finalizes the upgrade, and then runs the command again.
func (r *rollout) finalizeThroughCrash() {
	r.t.Helper()
	leader := r.leaderOfFirstCell()
	a := r.dialAdmin(leader)
	_, err := a.Limits(r.ctx) // opens the connection, so that the kill does not fall into its handshake
	rig.Must(r.t, err)
	first := make(chan error, 1)
	go func() {
		_, err := a.FinalizeUpgrade(r.ctx)
		first <- err
	}()
	delay := rand.N(finalizeTime)
	time.Sleep(delay)
	r.crash(r.builds[leader.Name], leader)
	r.t.Logf("the leader was killed %v into the finalization, which returned %v", delay, <-first)
	r.t.Log(r.run("upgrade finalize"))
}

func TestUpgrade(t *testing.T) {
	current, tree := buildProgram(t, root), checkOut(t, formerCommit)
	rig.Must(t, os.CopyFS(filepath.Join(tree, loadSource), os.DirFS(filepath.Join(root, loadSource))))
	former, goClients := buildProgram(t, tree), buildPackage(t, tree, loadSource)
	run(t, tree, "make", "sdk")
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	clients, ctx := errgroup.WithContext(ctx)

	c := prepareCluster(ctx, t, former)
	_, err := c.AddCell("b")
	rig.Must(t, err)
	c.EnableWeb()
	c.SetProfile("lan")
	c.SetLogLevel("info")
	redisAddrs, err := c.EnableRedis()
	rig.Must(t, err)
	rig.Must(t, c.Run(ctx))
	rig.Must(t, c.Balance(ctx))
	r := &rollout{
		c.startLoad(clients, tree, goClients, redisAddrs),
		map[string]string{former: "0.7", current: "this build"},
		map[string]string{},
	}
	for _, n := range c.Nodes {
		r.builds[n.Name] = former
	}
	c.use(current)
	t.Log(c.run("upgrade check"))
	first, second := c.Nodes[:localcluster.Size], c.Nodes[localcluster.Size:]

	r.replace(current, first[0])
	r.restart(current, second[0])
	r.wantNoFinalize()
	r.crash(current, first[1])
	r.restart(current, first[2], second[1])
	r.wantNoFinalize()
	r.crash(current, second[2])
	r.crash(current, r.leaderOfFirstCell())
	r.wantLevel(formerLevel)

	r.replace(former, first[0])
	r.crash(former, second[0])
	r.crash(former, first[1])
	r.restart(former, first[2], second[1], second[2])
	r.wantLevel(formerLevel)

	r.restart(current, c.Nodes...)
	r.finalizeThroughCrash()
	r.wantLevel(wire.FeatureLevel)
	r.begin("refuse the way back")
	c.checkRefusedData("a finalized upgrade cannot be undone", former)
	r.awaitSteps("the end")
	r.stop()
}

// All nodes have died during a finalization that had prepared only one of them.
func TestUpgradeThatHasBegunInOneCellCompletesInAll(t *testing.T) {
	current, former := buildProgram(t, root), buildProgram(t, checkOut(t, formerCommit))
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c := prepareCluster(ctx, t, former)
	second, err := c.AddCell("b")
	rig.Must(t, err)
	rig.Must(t, c.Run(ctx))
	c.Stop(false)
	record, err := datadir.OpenRecord(filepath.Join(c.Dir, second[0].Name))
	rig.Must(t, err)
	rig.Must(t, record.RaiseLevel(wire.FeatureLevel))

	c.use(current)
	rig.Must(t, c.Run(ctx))
	rig.Timeout(time.Minute).Eventually(t, "the rise in both cells", func() bool {
		st, err := c.Status(ctx) // it has the lowest level of all cells
		return err == nil && st.FeatureLevel == wire.FeatureLevel
	})
	c.run("verify")
}

func TestOldReleaseIsRefused(t *testing.T) {
	current, old := buildProgram(t, root), buildProgram(t, checkOutRelease(t, refusedRelease))
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	t.Run("its node", func(t *testing.T) {
		newCluster(ctx, t, current).checkRefusedJoin("node joiner runs a build of feature level", old)
	})
	t.Run("its cluster", func(t *testing.T) {
		c := newCluster(ctx, t, old)
		c.checkRefusedJoin("too old for this build", current)
		c.wantRefusal("stop all nodes", current, "upgrade", "check", "--pki", c.PKI, "--addr", c.Nodes[0].Mgmt)
	})
}
