package cli

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// restartTime bounds one step of these tests; it only ends one that hangs.
const restartTime = time.Minute

// nodeStatus waits until ok holds of what the cluster says of a node.
func awaitNode(t *testing.T, f *localcluster.Cluster, name, what string, ok func(admin.NodeStatus) bool) admin.NodeStatus {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), restartTime)
	defer cancel()
	var last admin.NodeStatus
	for ctx.Err() == nil {
		st, err := f.Status(ctx)
		for _, n := range st.Nodes {
			if err == nil && n.Name == name {
				last = n
				if ok(n) {
					return n
				}
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatalf("never: %s: %+v", what, last)
	return last
}

// incarnation is a node's present one.
func incarnation(t *testing.T, f *localcluster.Cluster, name string) uint64 {
	t.Helper()
	return awaitNode(t, f, name, "known", func(admin.NodeStatus) bool { return true }).Incarnation
}

// copyOf makes a node that runs on a copy of another's data directory, at an
// address of its own.
func copyOf(t *testing.T, f *localcluster.Cluster, n *localcluster.Node) *localcluster.Node {
	t.Helper()
	data := filepath.Join(f.Dir, n.Name)
	to := filepath.Join(t.TempDir(), n.Name)
	if out, err := exec.Command("cp", "-a", data, to).CombinedOutput(); err != nil {
		t.Fatalf("copying: %v: %s", err, out)
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		t.Fatal(err)
	}
	c := &localcluster.Node{Name: n.Name, Log: to + ".log", Args: slices.Clone(n.Args)}
	set := func(flag, value string) { c.Args[slices.Index(c.Args, flag)+1] = value }
	c.User, c.Mgmt = localcluster.HostPort(ports[0].User), localcluster.HostPort(ports[0].Mgmt)
	set("--data", to)
	set("--user-addr", c.User)
	set("--mgmt-addr", c.Mgmt)
	return c
}

// TestRestartAfterKill: a node that is killed and started again takes over at
// once: its former incarnation is succeeded without having been fenced.
func TestRestartAfterKill(t *testing.T) {
	f := testCluster(t)
	for _, n := range f.Nodes {
		before := incarnation(t, f, n.Name)
		n.Process.Kill()
		if err := f.StartNode(n); err != nil {
			t.Fatal(err)
		}
		awaitNode(t, f, n.Name, "a new incarnation", func(s admin.NodeStatus) bool {
			return s.Incarnation > before && s.Reachable && s.State == "active"
		})
		if log := n.Process.Tail(50); strings.Contains(log, "waiting until it is fenced") {
			t.Errorf("%s waited for a fence: %s", n.Name, log)
		}
	}
}

// TestCopyBesideItsOriginal: a process on a copy of a data directory stops, with
// a message that says so, and the original goes on as the incarnation it was.
func TestCopyBesideItsOriginal(t *testing.T) {
	f := testCluster(t)
	n := f.Nodes[1]
	before := incarnation(t, f, n.Name)
	c := copyOf(t, f, n)
	if err := f.StartNode(c); err != nil {
		t.Fatal(err)
	}
	select {
	case <-c.Process.Done:
	case <-time.After(restartTime):
		t.Fatalf("the copy runs: %s", c.Process.Tail(20))
	}
	if said := c.Process.Tail(5); !strings.Contains(said, "predecessor_alive") || !strings.Contains(said, "copy") {
		t.Errorf("the copy's last words: %s", said)
	}
	// It is found before it speaks to anybody in the original's name.
	said := c.Process.Tail(20)
	if !strings.Contains(said, "looking for its original") || strings.Contains(said, "waiting until it is fenced") {
		t.Errorf("the copy did not look for its original first: %s", said)
	}
	if code := c.Process.ExitCode(); code != exitRefused {
		t.Errorf("the copy ended with %d", code)
	}
	isActive := func(s admin.NodeStatus) bool { return s.Reachable && s.State == "active" }
	if s := awaitNode(t, f, n.Name, "active", isActive); s.Incarnation != before {
		t.Errorf("the original is incarnation %d, it was %d", s.Incarnation, before)
	}
	if n.Process.Ended() {
		t.Errorf("the original has ended: %s", n.Process.Tail(5))
	}
}

// TestCopyAfterItsOriginal: once the original is dead, a copy waits until its
// incarnation is fenced, and takes its place. When the original comes back it
// stops, and of the two the copy lives on.
func TestCopyAfterItsOriginal(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	f := testCluster(t)
	n := f.Nodes[2]
	before := incarnation(t, f, n.Name)
	if err := n.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	f.SetUnreachable(n.Name, true)
	c := copyOf(t, f, n)
	if err := f.StartNode(c); err != nil {
		t.Fatal(err)
	}
	defer c.Process.Kill()
	after := awaitNode(t, f, n.Name, "the copy serves", func(s admin.NodeStatus) bool {
		return s.Incarnation > before && s.Reachable && s.State == "active" && localcluster.HostPort(s.Endpoint.MgmtPort) == c.Mgmt
	})
	log := c.Process.Tail(50)
	if !strings.Contains(log, "waiting until it is fenced") && !strings.Contains(log, "looking for its original") {
		t.Errorf("the copy did not wait: %s", log)
	}
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	select {
	case <-n.Process.Done:
	case <-time.After(restartTime):
		t.Fatalf("the original runs on beside its copy: %s", n.Process.Tail(20))
	}
	if said := n.Process.Tail(5); !strings.Contains(said, "copied") && !strings.Contains(said, "copy") {
		t.Errorf("the original's last words: %s", said)
	}
	isActive := func(s admin.NodeStatus) bool { return s.Reachable && s.State == "active" }
	if s := awaitNode(t, f, n.Name, "active", isActive); s.Incarnation != after.Incarnation {
		t.Errorf("the copy is incarnation %d, it was %d: %s", s.Incarnation, after.Incarnation, c.Process.Tail(20))
	}
}

// TestHangupReloads: SIGHUP does not end a node.
func TestHangupReloads(t *testing.T) {
	n := testCluster(t).Nodes[0]
	if err := n.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(
		t,
		"a log line or an exit",
		func() bool { return n.Process.Ended() || strings.Contains(n.Process.Tail(20), "were reloaded") },
	)
	if n.Process.Ended() {
		t.Errorf("the node has ended: %s", n.ExitReason())
	}
}
