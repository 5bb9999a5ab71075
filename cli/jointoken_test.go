package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// TestJoinTokenCommands: a process that has a token and no certificate becomes a
// node, and is one when it is started again without the token; a script learns
// why another does not.
func TestJoinTokenCommands(t *testing.T) {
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
	created := run(exitOK, "token", "create", "--role", "join", "--name", "n4", "--ttl", "5m", "--json").fields(t)
	ends, err := time.Parse(time.RFC3339, created["expires_at"].(string))
	if err != nil || created["state"] != "pending" || created["name"] != "n4" || created["expires_in_us"].(float64) > 300e6 ||
		ends.After(time.Now().Add(6*time.Minute)) {
		t.Errorf("created %v: %v", created, err)
	}
	file, own := filepath.Join(t.TempDir(), "token"), filepath.Join(t.TempDir(), "pki")
	if err := os.WriteFile(file, []byte(created["token"].(string)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		t.Fatal(err)
	}
	start := func(name, certs string, port int) []string {
		return []string{
			"start",
			"--name",
			name,
			"--data",
			filepath.Join(f.Dir, name),
			"--user-addr",
			localcluster.HostPort(ports[port].User),
			"--mgmt-addr",
			localcluster.HostPort(ports[port].Mgmt),
			"--pki",
			certs,
			"--join",
			strings.Join(f.MgmtAddrs(), ","),
			"--profile",
			"local",
		}
	}
	serves := func(s admin.NodeStatus) bool { return s.Reachable && s.State == "active" }
	n := &localcluster.Node{
		Name: "n4",
		User: localcluster.HostPort(ports[0].User),
		Mgmt: localcluster.HostPort(ports[0].Mgmt),
		Log:  filepath.Join(f.Dir, "n4.log"),
	}
	n.Args = append(start("n4", own, 0), "--join-token-file", file)
	if err := f.StartNode(n); err != nil {
		t.Fatal(err)
	}
	f.Nodes = append(f.Nodes, n)
	awaitNode(t, f, "n4", "it has joined", serves)
	list := run(exitOK, "token", "list", "--kind", "join", "--json").fields(t)
	if list["state"] != "used" || list["used_by"] != "n4" || list["id"] != created["id"] {
		t.Errorf("listed %v", list)
	}
	if r := run(exitOK, "token", "list", "--kind", "join"); strings.Contains(r.stdout, created["token"].(string)) {
		t.Errorf("the list shows the secret: %s", r.stdout)
	}

	// The token is used, and its file may go.
	again := runBaton(env, "", append(start("n5", filepath.Join(t.TempDir(), "pki"), 1), "--join-token-file", file, "--json")...)
	if again.code != exitRefused || again.fields(t)["error"].(map[string]any)["code"] != "token_used" {
		t.Errorf("a second use: exit code %d: %s%s", again.code, again.stdout, again.stderr)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	n.Process.Kill()
	<-n.Process.Done
	if err := f.StartNode(n); err != nil {
		t.Fatal(err)
	}
	awaitNode(t, f, "n4", "it is back", serves)

	// From the environment; and revoked.
	env["BATON_JOIN_TOKEN"] = strings.TrimSpace(run(exitOK, "token", "create", "--role", "join").stdout)
	pending := run(exitOK, "token", "list", "--kind", "join", "--json").stdout
	lines := strings.Split(strings.TrimSpace(pending), "\n")
	at := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, `"state":"pending"`) })
	id := result{stdout: lines[at]}.fields(t)["id"].(string)
	if r := run(exitOK, "token", "revoke", "--kind", "join", id, "--json").fields(t); r["state"] != "revoked" {
		t.Errorf("revoked: %v", r)
	}
	gone := runBaton(env, "", append(start("n5", filepath.Join(t.TempDir(), "pki"), 1), "--json")...)
	if gone.code != exitRefused || gone.fields(t)["error"].(map[string]any)["code"] != "token_revoked" {
		t.Errorf("a revoked token: exit code %d: %s%s", gone.code, gone.stdout, gone.stderr)
	}
	run(exitRefused, "token", "revoke", "--kind", "join", strings.Repeat("00", 16), "--json")
}
