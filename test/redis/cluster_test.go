// Package redis runs real session middleware and real clients of the Redis protocol
// against three nodes, each a process of its own. Run it with make test-redis.
package redis

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const binary = "../../bin/baton"

// hang bounds what would else wait for ever. It is no claim about speed.
const hang = 2 * time.Minute

type member struct {
	name, user, mgmt, redis string
	cmd                     *exec.Cmd
}

type cluster struct {
	testing.TB
	dir   string
	nodes []*member
	flags []string // of each node
}

func freeAddr(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

func startCluster(t testing.TB, flags ...string) *cluster {
	t.Helper()
	c := &cluster{TB: t, dir: t.TempDir(), flags: flags}
	c.baton("pki", "init", c.pki())
	for i := range 3 {
		n := &member{name: fmt.Sprint("n", i+1), user: freeAddr(t), mgmt: freeAddr(t), redis: freeAddr(t)}
		c.nodes = append(c.nodes, n)
		c.baton("pki", "issue", c.pki(), "--name", n.name, "--host", "127.0.0.1")
	}
	for _, n := range c.nodes {
		c.run(n)
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			_ = n.cmd.Process.Kill()
			_ = n.cmd.Wait()
			if log, err := os.ReadFile(c.log(n)); err == nil && t.Failed() {
				t.Logf("%s:\n%s", n.name, log)
			}
		}
	})
	c.healthy()
	return c
}

func (c *cluster) pki() string          { return filepath.Join(c.dir, "pki") }
func (c *cluster) log(n *member) string { return filepath.Join(c.dir, n.name+".log") }

func (c *cluster) baton(args ...string) {
	c.Helper()
	if out, err := exec.Command(binary, args...).CombinedOutput(); err != nil {
		c.Fatalf("baton %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func (c *cluster) mgmt() string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.mgmt)
	}
	return strings.Join(all, ",")
}

func (c *cluster) redis() string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.redis)
	}
	return strings.Join(all, ",")
}

func (c *cluster) healthy() {
	c.Helper()
	c.baton("status", "--addr", c.mgmt(), "--pki", c.pki(), "--wait-healthy", hang.String())
}

func (c *cluster) run(n *member) {
	c.Helper()
	log, err := os.OpenFile(c.log(n), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		c.Fatal(err)
	}
	defer log.Close()
	n.cmd = exec.Command(binary, "start", "--name", n.name, "--data", filepath.Join(c.dir, n.name), "--pki", c.pki(), "--profile", "local",
		"--user-addr", n.user, "--mgmt-addr", n.mgmt, "--redis", n.redis, "--join", c.mgmt(), "--bootstrap-expect", "3")
	n.cmd.Args = append(n.cmd.Args, c.flags...)
	n.cmd.Stdout, n.cmd.Stderr = log, log
	if err := n.cmd.Start(); err != nil {
		c.Fatal(err)
	}
}

// restart ends a node by a signal and starts it again.
func (c *cluster) restart(n *member, sig syscall.Signal) {
	c.Helper()
	_ = n.cmd.Process.Signal(sig)
	_ = n.cmd.Wait()
	c.run(n)
	c.healthy()
}

// agent starts an agent for all nodes and returns where clients connect.
func (c *cluster) agent() string {
	c.Helper()
	addr := freeAddr(c.TB)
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
