package upgrade_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// The ids of the sessions of testdata/work: those whose work goes on by itself, also after failures, and those whose work
// awaits an operator.
var (
	failingWork = []string{"workflow", "failing-alarm", "failing-occurrence", "failing-result"}
	pendingWork = append([]string{"alarm", "task"}, failingWork...)
	keptWork    = []string{"kept-task", "kept-message"}
)

// command runs a command of the cluster's present build.
func (c *cluster) command(line string) (string, error) {
	cmd := exec.CommandContext(c.ctx, c.link, strings.Fields(line)...)
	cmd.Env = []string{"BATON_ADDR=" + strings.Join(c.MgmtAddrs(), ","), "BATON_PKI=" + c.PKI}
	var problems strings.Builder
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s%s", line, err, out, &problems)
	}
	return strings.TrimSpace(string(out)), err
}

func (c *cluster) run(line string) string {
	c.t.Helper()
	out, err := c.command(line)
	rig.Must(c.t, err)
	return out
}

// awaitOutput repeats a command until its output has a text.
func (c *cluster) awaitOutput(line, text string) {
	c.t.Helper()
	rig.Timeout(hangLimit).Await(c.t, line, func() error {
		out, err := c.command(line)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("%q is not in: %s", text, out)
		}
		return err
	})
}

func (c *cluster) wantEffects(session string, want int) {
	c.t.Helper()
	if out, _ := c.command("session get " + session + " effects"); strings.Count(out, "+") != want {
		c.t.Errorf("the work of %s has these effects, want %d: %s", session, want, out)
	}
}

// askRedis sends an inline command whose reply is an integer or a status, and returns that reply.
func askRedis(t *testing.T, addr, command string) string {
	conn, err := net.Dial("tcp", addr)
	rig.Must(t, err)
	defer conn.Close()
	fmt.Fprint(conn, command, "\r\n")
	reply, err := bufio.NewReader(conn).ReadString('\n')
	rig.Must(t, err)
	return strings.TrimSpace(reply[1:])
}

// copyInto replaces a directory of an old source tree by that of this tree.
func copyInto(t *testing.T, tree, dir string) {
	rig.Must(t, os.RemoveAll(filepath.Join(tree, dir)))
	rig.Must(t, os.CopyFS(filepath.Join(tree, dir), os.DirFS(filepath.Join(root, dir))))
}

// restoreWith saves a backup, stops the nodes, and starts a build on new directories.
func (c *cluster) restoreWith(build string) {
	backup := filepath.Join(c.t.TempDir(), "last.snap")
	c.run("snapshot save " + backup)
	c.Stop(false)
	c.use(build)
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--data", filepath.Join(c.Dir, n.Name+"-new"))
	}
	first := c.Nodes[0]
	c.run(
		fmt.Sprintf(
			"snapshot restore %s --name %s --data %s --mgmt-addr %s",
			backup,
			first.Name,
			first.Args[len(first.Args)-1],
			first.Mgmt,
		),
	)
	rig.Must(c.t, c.Run(c.ctx))
}

// On the old release's directories, and after a restore of its backup, nothing is lost or doubled.
func TestWayFromTheOldRelease(t *testing.T) {
	const source = "test/upgrade/testdata/work"
	current := buildPackage(t, root, source)
	tree := checkOutRelease(t, refusedRelease)
	copyInto(t, tree, source)
	old := buildPackage(t, tree, source)
	t.Run("directories", func(t *testing.T) { checkWay(t, old, current, (*cluster).reopenWith) })
	t.Run("backup", func(t *testing.T) { checkWay(t, old, current, (*cluster).restoreWith) })
}

func checkWay(t *testing.T, old, current string, changeBuild func(c *cluster, build string)) {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()

	t.Setenv("WORK", "broken")
	c := prepareCluster(ctx, t, old)
	c.EnableWeb()
	redis, err := c.EnableRedis()
	rig.Must(t, err)
	rig.Must(t, c.Run(ctx))
	revoked := c.run("token create former --role backend")
	c.run("token revoke former")
	c.run("clients disconnect mallory")
	askRedis(t, redis[0], "SET visits 41 EX 3600")
	askRedis(t, redis[1], "HSET profile name ada age 36")
	allWork := slices.Concat(pendingWork, keptWork)
	for _, id := range allWork {
		c.run("session open --id " + id)
		c.run("session call " + id + " begin")
	}
	for _, id := range slices.Concat(keptWork, failingWork) {
		c.awaitOutput("session list --failures", id)
	}

	t.Setenv("WORK", "")
	changeBuild(c, current)
	c.checkTokenIsRefused(revoked)
	c.awaitOutput("clients revocations", "mallory")
	ttl, _ := strconv.Atoi(askRedis(t, redis[1], "TTL visits"))
	visits, fields := askRedis(t, redis[2], "INCR visits"), askRedis(t, redis[0], "HLEN profile")
	if visits != "42" || fields != "2" || ttl <= 0 {
		t.Errorf("the Redis keys have %s visits, the TTL %d, and %s fields", visits, ttl, fields)
	}
	c.checkWorkGoesOn()
	c.run("verify --deep")
	c.run("upgrade finalize")
	c.run("verify --deep")
}

func (c *cluster) checkTokenIsRefused(token string) {
	req, err := http.NewRequestWithContext(c.ctx, http.MethodGet, c.WebURLs()[0]+"/v1/sessions/login-1/keys/user", nil)
	rig.Must(c.t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	rig.Must(c.t, err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized {
		c.t.Errorf("a revoked token gets %s", resp.Status)
	}
}

// checkWorkGoesOn checks that pending work ends by itself, and that what awaited an operator still does.
func (c *cluster) checkWorkGoesOn() {
	for _, id := range pendingWork {
		c.awaitOutput("session get "+id+" effects", "+")
	}
	for _, id := range keptWork {
		c.wantEffects(id, 0)
		c.awaitOutput("session list --failures", id)
	}
	c.run("session retry --all")
	for _, id := range slices.Concat(pendingWork, keptWork) {
		c.awaitOutput("session get "+id+" effects", "+")
		c.wantEffects(id, 1)
	}
	if out := c.run("status"); strings.Contains(out, "failed work") {
		c.t.Errorf("work is still listed: %s", out)
	}
}
