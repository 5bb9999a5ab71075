package paths

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// patience bounds a hang. It is no claim about speed.
const patience = 90 * time.Second

// cluster is real processes. All sessions are in its last cell, at the first node of that cell.
type cluster struct {
	*localcluster.Cluster
	owner, peer *localcluster.Node
	foreign     *localcluster.Node // of the first cell, if there are two
	tag         string             // puts a session into the owner's cell
	// backstage prepares sessions.
	backstage *baton.Client
	pages     *pages
}

// until repeats step until it returns true.
func until(ctx context.Context, condition string, step func() bool) error {
	return rig.Poll(ctx, func() error {
		if !step() {
			return errors.New("never true: " + condition)
		}
		return nil
	})
}

// startCluster starts one cell, or if all is set, two cells, the apps and the process of the pages.
func startCluster(t *testing.T, all bool) *cluster {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	nodes, err := localcluster.New("", t.TempDir(), 0)
	rig.Must(t, err)
	c := &cluster{Cluster: nodes}
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if t.Failed() && n.Process != nil {
				t.Logf("the log of %s ends with:\n%s", n.Name, n.Process.Tail(10))
			}
		}
		c.Close()
	})
	if all {
		_, err := c.AddCell("b")
		rig.Must(t, err)
		c.foreign = c.Nodes[0]
	}
	c.owner, c.peer = c.Nodes[len(c.Nodes)-localcluster.Size], c.Nodes[len(c.Nodes)-1]
	c.EnableWeb()
	c.KeepPlacement()
	c.SetProfile("wan") // a busy machine must not look like a lost node
	c.AddFlags("--set", "user-rate=64KiB", "--set", "trusted-proxies="+localcluster.Host, "--log-level", "info")
	rig.Must(t, c.startNodes(ctx))
	if all {
		rig.Must(t, c.Balance(ctx))
		c.startApps(ctx, t)
		c.pages = startPages(t)
	}
	c.backstage, err = baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI, NoStandby: true, Credentials: credentialsOf})
	rig.Must(t, err)
	t.Cleanup(func() { _ = c.backstage.Close() })
	c.findTag(ctx, t)
	return c
}

type userKey struct{}

// credentialsOf returns the user for whom backstage opens a session.
func credentialsOf(ctx context.Context, _ string) ([]byte, error) {
	user, _ := ctx.Value(userKey{}).(string)
	return []byte(user), nil
}

func (c *cluster) findTag(ctx context.Context, t *testing.T) {
	for i := 0; c.tag == ""; i++ {
		s, err := c.backstage.Open(ctx, baton.OpenOptions{ID: fmt.Sprintf("{%d}", i)})
		rig.Must(t, err)
		if slices.ContainsFunc(c.Nodes, func(n *localcluster.Node) bool { return n.Name == s.Owner().Name && n.Cell == c.owner.Cell }) {
			c.tag = s.ID()
		}
		rig.Must(t, s.Destroy(ctx))
	}
}

// startNodes starts the nodes that do not run, and waits until all can serve.
func (c *cluster) startNodes(ctx context.Context) error {
	for _, n := range c.Nodes {
		if n.Process == nil || n.Process.Ended() {
			if err := c.StartNode(n); err != nil {
				return err
			}
		}
		c.SetUnreachable(n.Name, false)
	}
	if err := c.WaitHealthy(ctx, patience); err != nil || c.pages == nil {
		return err
	}
	return c.awaitApps(ctx)
}

// apps has the command of the app for each session type. sdk/python/tests/setup.sh installs that Python.
var apps = map[string][]string{"typescript": {"node", "app.mjs"}, "python": {"../../bin/python-env/bin/python", "app.py"}}

func (c *cluster) startApps(ctx context.Context, t *testing.T) {
	for name, command := range apps {
		token, err := ask(ctx, c, func(a *admin.Client) (string, error) {
			text, _, err := a.CreateAPIToken(ctx, admin.APITokenRequest{Name: name, Role: admin.RoleApp, Prefix: name + ":"})
			return text, err
		})
		rig.Must(t, err)
		_, stdout := startScript(t, command[0], command[1], "BATON_NODES="+strings.Join(c.WebURLs(), ","), "BATON_APP_TOKEN="+token)
		go func() { _, _ = io.Copy(io.Discard, stdout) }()
	}
	rig.Must(t, c.awaitApps(ctx))
}

// awaitApps waits until the apps are connected to each node, and the log has recorded that. The record comes a moment
// after the connection, and until then the leader refuses to move an app's session to that node.
func (c *cluster) awaitApps(ctx context.Context) error {
	lacksApp := func(n admin.NodeStatus) bool { return n.Apps < len(apps) || len(n.AppPrefixes) < len(apps) }
	return until(ctx, "each node has the apps", func() bool {
		st, err := c.Status(ctx)
		return err == nil && st.Healthy && !slices.ContainsFunc(st.Nodes, lacksApp)
	})
}

// startScript runs a script until the test ends. The script must exit when its standard input ends.
func startScript(t *testing.T, program, script string, env ...string) (io.Writer, io.Reader) {
	cmd := exec.CommandContext(t.Context(), program, script)
	cmd.Env = append(os.Environ(), env...)
	if testing.Verbose() && script == "page.mjs" {
		cmd.Stderr = os.Stderr
	}
	stdin, err := cmd.StdinPipe()
	rig.Must(t, err)
	stdout, err := cmd.StdoutPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return stdin, stdout
}

// ask runs a method of the admin API.
func ask[T any](ctx context.Context, c *cluster, method func(*admin.Client) (T, error)) (result T, err error) {
	err = c.WithAdmin(ctx, func(_ context.Context, a *admin.Client) (err error) {
		result, err = method(a)
		return err
	})
	return result, err
}

// inCell returns a client for the cell of the sessions.
func (c *cluster) inCell(a *admin.Client) *admin.Client {
	if c.owner.Cell == "" {
		return a
	}
	return a.InCell(c.owner.Cell)
}

func (c *cluster) kill(n *localcluster.Node) {
	c.SetUnreachable(n.Name, true)
	n.Process.Kill()
}

// backUp saves the cell of the sessions.
func (c *cluster) backUp(ctx context.Context) error {
	return c.command(ctx, "snapshot", "save", filepath.Join(c.Dir, "backup"), "--cell", c.owner.Cell)
}

// restore replaces the cell of the sessions by its backup, at the same addresses.
func (c *cluster) restore(ctx context.Context) error {
	st, err := c.Status(ctx)
	for _, n := range c.Nodes {
		if n.Cell == c.owner.Cell {
			c.kill(n)
			err = errors.Join(err, os.RemoveAll(filepath.Join(c.Dir, n.Name)))
		}
	}
	if err == nil {
		n := c.owner
		err = c.command(ctx, "snapshot", "restore", filepath.Join(c.Dir, "backup"), "--cell", n.Cell, "--cluster-id", st.ClusterID,
			"--name", n.Name, "--data", filepath.Join(c.Dir, n.Name), "--mgmt-addr", n.Mgmt)
	}
	if err != nil {
		return err
	}
	c.AddFlags("--bootstrap-expect", "0")
	return c.startNodes(ctx)
}

func (c *cluster) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), "BATON_PKI="+c.PKI, "BATON_ADDR="+strings.Join(c.MgmtAddrs(), ","))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("baton %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}
