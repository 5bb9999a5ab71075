package cli

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/pki"
)

// further makes one more node of the cluster, and starts it.
func further(t *testing.T, f *localcluster.Cluster, name string, flags ...string) *localcluster.Node {
	t.Helper()
	if err := pki.Issue(f.PKI, name, []string{localcluster.Host}); err != nil {
		t.Fatal(err)
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		t.Fatal(err)
	}
	n := &localcluster.Node{
		Name: name,
		User: localcluster.HostPort(ports[0].User),
		Mgmt: localcluster.HostPort(ports[0].Mgmt),
		Log:  filepath.Join(f.Dir, name+".log"),
	}
	n.Args = append([]string{
		"start", "--name", name, "--data", filepath.Join(f.Dir, name), "--user-addr", n.User, "--mgmt-addr", n.Mgmt,
		"--pki", f.PKI, "--join", strings.Join(f.MgmtAddrs(), ","), "--profile", "local",
	}, flags...)
	if err := f.StartNode(n); err != nil {
		t.Fatal(err)
	}
	f.Nodes = append(f.Nodes, n)
	return n
}

// TestServersChange walks a node through its life as a server: a spare, a voter
// in another's place, removed permanently.
func TestServersChange(t *testing.T) {
	f := testCluster(t)
	env := map[string]string{"BATON_ADDR": strings.Join(f.MgmtAddrs(), ","), "BATON_PKI": f.PKI}
	run := func(want int, args ...string) result {
		t.Helper()
		r := runBaton(env, "", args...)
		if r.code != want {
			t.Fatalf("baton %s: exit code %d, want %d\n%s%s", strings.Join(args, " "), r.code, want, r.stdout, r.stderr)
		}
		return r
	}
	refused := func(code string, args ...string) {
		t.Helper()
		if e := run(exitRefused, append(args, "--json")...).fields(t)["error"].(map[string]any); e["code"] != code {
			t.Errorf("baton %s: %v, want %s", strings.Join(args, " "), e, code)
		}
	}
	active := func(voter bool) func(admin.NodeStatus) bool {
		return func(n admin.NodeStatus) bool { return n.Reachable && n.State == "active" && n.Voter == voter }
	}
	// A node that has just registered has no lease for a moment, and does not count.
	status := func(quorum, tolerance int) {
		t.Helper()
		var st admin.Status
		var err error
		for limit := time.Now().Add(restartTime); time.Now().Before(limit); time.Sleep(20 * time.Millisecond) {
			if st, err = f.Status(t.Context()); err == nil && st.Quorum == quorum && st.FailureTolerance == tolerance {
				return
			}
		}
		t.Errorf("quorum %d, tolerance %d, want %d and %d (%v): %+v", st.Quorum, st.FailureTolerance, quorum, tolerance, err, st.Nodes)
	}

	further(t, f, "n4", "--set", "target-voters=3")
	awaitNode(t, f, "n4", "it follows", active(false))
	status(2, 1)
	leader := run(exitOK, "status", "--json").fields(t)["leader"].(string)
	victim := f.Nodes[slices.IndexFunc(f.Nodes, func(n *localcluster.Node) bool { return n.Name != leader })]
	refused("bad_request", "leave", "--dead", victim.Name)
	refused("unknown_server", "raft", "promote", "nobody")
	changed := run(exitOK, "raft", "replace", victim.Name, "--json").fields(t)
	if changed["node"] != victim.Name || changed["replacement"] != "n4" {
		t.Errorf("%v", changed)
	}
	awaitNode(t, f, "n4", "it votes", active(true))
	awaitNode(t, f, victim.Name, "it follows", active(false))
	status(2, 1)
	run(exitOK, "raft", "promote", victim.Name)
	status(3, 1)

	// A session of the node that leaves goes on elsewhere.
	run(exitOK, "session", "open", "--id", "s", "--node", victim.Name)
	run(exitOK, "session", "put", "s", "k", "v")
	run(exitOK, "leave", victim.Name)
	select {
	case <-victim.Process.Done:
	case <-time.After(restartTime):
		t.Fatalf("it does not stop: %s", victim.Process.Tail(10))
	}
	if code := victim.Process.ExitCode(); code != exitOK {
		t.Errorf("it left with %d: %s", code, victim.Process.Tail(5))
	}
	status(2, 1)
	if peers := run(exitOK, "status").stdout; strings.Contains(peers, "\n"+victim.Name+" ") {
		t.Errorf("it is still listed:\n%s", peers)
	}
	if got := run(exitOK, "session", "get", "s", "k", "--json").fields(t); got["value"] != "v" {
		t.Errorf("its session: %v", got)
	}
	if err := f.StartNode(victim); err != nil {
		t.Fatal(err)
	}
	<-victim.Process.Done
	if code := victim.Process.ExitCode(); code != exitRefused || !strings.Contains(victim.Process.Tail(3), "id_used") {
		t.Errorf("a node that left starts: %d, %s", code, victim.Process.Tail(3))
	}

	// A dead node cannot leave. The answer says what to do instead.
	f.Node("n4").Process.Kill()
	<-f.Node("n4").Process.Done
	if out := run(exitNoCluster, "leave", "n4").stderr; !strings.Contains(out, "baton leave --dead n4") {
		t.Errorf("a dead node is to leave: %s", out)
	}
}
