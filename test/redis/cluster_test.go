// Package redis runs real session middleware and real clients of the Redis protocol
// against three nodes, each a process of its own. Run it with make test-redis.
package redis

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

const binary = "../../bin/baton"

// hang bounds what would else wait for ever. It is no claim about speed.
const hang = 2 * time.Minute

type member struct {
	*localcluster.Node
	redis string
}

type cluster struct {
	testing.TB
	local *localcluster.Cluster
	nodes []*member
}

func startCluster(t testing.TB, flags ...string) *cluster {
	t.Helper()
	local, err := localcluster.New(binary, t.TempDir(), 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		local.Close()
		for _, n := range local.Nodes {
			if log, err := os.ReadFile(n.Log); err == nil && t.Failed() {
				t.Logf("%s:\n%s", n.Name, log)
			}
		}
	})
	local.AddFlags(flags...)
	addrs, err := local.EnableRedis()
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{TB: t, local: local}
	for i, n := range local.Nodes {
		c.nodes = append(c.nodes, &member{n, addrs[i]})
	}
	c.run()
	return c
}

func (c *cluster) redis() string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.redis)
	}
	return strings.Join(all, ",")
}

// run starts the nodes that do not run, and waits until the cluster is healthy.
func (c *cluster) run() {
	c.Helper()
	if err := c.local.Run(c.Context()); err != nil {
		c.Fatal(err)
	}
}

// restart ends a node by a signal and starts it again.
func (c *cluster) restart(n *member, sig syscall.Signal) {
	c.Helper()
	_ = n.Process.Signal(sig)
	<-n.Process.Done
	c.run()
}

// agent starts an agent for all nodes and returns where clients connect.
func (c *cluster) agent() string {
	c.Helper()
	addr := rig.FreeAddr(c.TB)
	background(c.TB, binary, "agent", "--redis", addr, "--nodes", c.redis())
	awaitPort(c.TB, addr)
	return addr
}

// background runs a program until the test ends.
func background(t testing.TB, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", name, out.String())
		}
	})
}
