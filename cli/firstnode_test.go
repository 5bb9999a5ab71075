package cli

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/baton-cluster/baton/handlers"
)

// machine is the environment of a machine that has a state directory of its own.
type machine map[string]string

func newMachine(t *testing.T) machine {
	return machine{"XDG_STATE_HOME": t.TempDir(), "BATON_USER_ADDR": "127.0.0.1:0", "BATON_MGMT_ADDR": "127.0.0.1:0"}
}

func (m machine) lookupEnv(name string) (string, bool) {
	v, ok := m[name]
	return v, ok
}

// start runs "start --json" in this process, and returns its output and a function that stops the
// node.
func (m machine) start(t *testing.T, args ...string) (out *json.Decoder, stop func()) {
	return m.startWith(t, nil, args...)
}

// startWith is start for a program with the handlers of mux.
func (m machine) startWith(t *testing.T, mux *handlers.Mux, args ...string) (out *json.Decoder, stop func()) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	return m.startWithOutput(t, mux, r, w, args...)
}

// startWithOutput is startWith for a program that writes to w, which r reads.
func (m machine) startWithOutput(t *testing.T, mux *handlers.Mux, r, w *os.File, args ...string) (out *json.Decoder, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		defer w.Close()
		p := &program{options: options{mux: mux}, console: console{Stdout: w, Stderr: io.Discard, Env: m.lookupEnv}}
		p.Run(ctx, slices.Concat([]string{"start", "--json"}, args))
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(func() { stop(); _ = r.Close() })
	return json.NewDecoder(r), stop
}

// nextField returns a string field of the next object in out.
func nextField(t *testing.T, out *json.Decoder, field string) string {
	t.Helper()
	var object map[string]any
	err := out.Decode(&object)
	text, ok := object[field].(string)
	if !ok {
		t.Fatalf("no %s in %v: %v", field, object, err)
	}
	return text
}

// TestFirstCluster: a token for two nodes admits no third. Commands
// on each machine need no flags, and a machine that has joined can issue certificates. A wiped node gets its name back.
func TestFirstCluster(t *testing.T) {
	first := newMachine(t)
	out, stopFirst := first.start(t, "--init", "--name", "n1", "--profile", "local")
	joinFlags := []string{"--join", nextField(t, out, "mgmt_addr"), "--profile", "local"}
	token, _ := runBaton(first, "", "token", "create", "--role", "join", "--nodes", "2", "--json").fields(t)["token"].(string)
	r := runBaton(first, "", "status", "--wait-healthy", "60s", "--nodes", "1", "--json")
	if r.code != exitOK || r.fields(t)["nodes_missing"] != 2.0 {
		t.Fatalf("status of one node: %+v", r)
	}
	if r := runBaton(first, "", "status", "--wait-healthy", "300ms"); r.code == exitOK {
		t.Errorf("status did not wait for the other nodes: %+v", r)
	}
	first["BATON_NODES"] = "http://127.0.0.1:7400" // as beside an app; it is not the --nodes of status
	stops := map[string]func(){}
	join := func(args ...string) (machine, *json.Decoder) {
		m := newMachine(t)
		m["BATON_JOIN_TOKEN"] = token
		out, stop := m.start(t, slices.Concat(joinFlags, args)...)
		stops[args[1]] = stop
		return m, out
	}
	second, out2 := join("--name", "n2")
	third, out3 := join("--name", "n3", "--data", filepath.Join(t.TempDir(), "elsewhere"))
	nextField(t, out2, "mgmt_addr")
	nextField(t, out3, "mgmt_addr")
	for _, m := range []machine{first, second, third} {
		r := runBaton(m, "", "status", "--wait-healthy", "60s", "--json")
		if r.code != exitOK || r.fields(t)["failure_tolerance"] != 1.0 {
			t.Fatalf("status: %+v", r)
		}
	}
	_, out = join("--name", "n4")
	var refusal struct{ Error struct{ Code string } }
	if err := out.Decode(&refusal); err != nil || refusal.Error.Code != "token_used" {
		t.Errorf("a third use of the token: %+v, %v", refusal, err)
	}

	stops["n3"]()
	token, _ = runBaton(second, "", "token", "create", "--role", "join", "--name", "n3", "--json").fields(t)["token"].(string)
	wiped, out := join("--name", "n3")
	nextField(t, out, "mgmt_addr")
	if r := runBaton(wiped, "", "status", "--wait-healthy", "60s", "--json"); r.code != exitOK || r.fields(t)["failure_tolerance"] != 1.0 {
		t.Fatalf("status after n3 was replaced: %+v", r)
	}

	viewer := filepath.Join(t.TempDir(), "viewer")
	for _, c := range []struct {
		on            machine
		command, want string
	}{
		{second, "token create viewer --role read-only --out " + viewer, "read-only"},
		{second, "token list --kind operator", "admin@n3"},
		{first, "lock-out n3 --keep n2 --dry-run", "its key is on the locked-out machine"},
		{first, "token revoke --kind operator viewer", "revoked"},
	} {
		if r := runBaton(c.on, "", strings.Fields(c.command)...); r.code != exitOK || !strings.Contains(r.stdout, c.want) {
			t.Errorf("%s: %+v", c.command, r)
		}
	}

	stopFirst()
	if r := runBaton(second, "", "pki", "renew", filepath.Join(second["XDG_STATE_HOME"], "baton", "pki")); r.code != exitOK {
		t.Errorf("pki renew: %+v", r)
	}
}

// blockedWriter is the output of a process whose reader hangs until the test ends.
type blockedWriter struct {
	ctx     context.Context
	onWrite func()
}

func (w blockedWriter) Write([]byte) (int, error) {
	w.onWrite()
	<-w.ctx.Done()
	return 0, syscall.EPIPE
}

func TestNodeStopsWhileItsOutputIsBlocked(t *testing.T) {
	ctx, terminate := context.WithCancel(t.Context())
	defer terminate()
	p := &program{console: console{Stdout: blockedWriter{t.Context(), terminate}, Stderr: io.Discard, Env: newMachine(t).lookupEnv}}
	if code := p.Run(ctx, []string{"start", "--init", "--name", "n1", "--profile", "local"}); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}

// TestRootLeavesFilesToTheNode: commands under sudo write into the directory of a node that has its own user.
func TestRootLeavesFilesToTheNode(t *testing.T) {
	const nodeUser = 65534
	m := newMachine(t)
	if err := os.Chown(m["XDG_STATE_HOME"], nodeUser, nodeUser); err != nil {
		t.Skipf("it needs root: %v", err)
	}
	out, stop := m.start(t, "--init", "--name", "n1", "--profile", "local")
	nextField(t, out, "mgmt_addr")
	stop()
	data := filepath.Join(m["XDG_STATE_HOME"], "baton")
	keys := filepath.Join(data, "pki")
	for _, args := range [][]string{{"recover", "--yes", "--data", data, "--pki", keys}, {"pki", "issue", keys, "--name", "n2"}} {
		if r := runBaton(m, "", args...); r.code != exitOK {
			t.Fatalf("%v: %+v", args, r)
		}
		_ = filepath.Walk(data, func(path string, info os.FileInfo, err error) error {
			if err != nil || info.Sys().(*syscall.Stat_t).Uid != nodeUser {
				t.Errorf("after %s, %s is not the node's: %v", args[0], path, err)
			}
			return nil
		})
	}
}

func TestVoterNames(t *testing.T) {
	for name, votes := range map[string]bool{"n2": true, "n4": false} {
		s := startFlags{name: name, roles: []string{"server", "worker"}, expect: 3, voterNames: []string{"n1", "n2", "n3"}}
		s.applyDefaults(&console{Env: machine{}.lookupEnv}, nil)
		if slices.Contains(s.roles, "server") != votes || (s.expect == 3) != votes {
			t.Errorf("%s has the roles %v, and expects %d nodes", name, s.roles, s.expect)
		}
	}
}

// TestFirstStart: status waits for a node that has no certificates yet, and a log gets no join token.
func TestFirstStart(t *testing.T) {
	m := newMachine(t)
	m.expect(t, exitFailed, "status --wait-healthy 1ns", "no node has started")
	waited := make(chan result, 1)
	go func() { waited <- runBaton(m, "", "status", "--wait-healthy", "60s", "--nodes", "1") }()
	flags := []string{"--init", "--name", "n1", "--profile", "local"}
	out, stop := m.start(t, flags...)
	nextField(t, out, "mgmt_addr")
	if r := <-waited; r.code != exitOK {
		t.Fatalf("status during the first start: %+v", r)
	}
	stop()
	if out.More() {
		t.Errorf("the node has printed %s", nextField(t, out, "join_command"))
	}

	out, _ = m.start(t, flags...)
	nextField(t, out, "mgmt_addr")
	m.expect(t, exitOK, "status --wait-healthy 60s --nodes 1", "target-voters=1")
	m.expect(t, exitOK, "settings set target-voters=1")
	m.expect(t, exitOK, "status --wait-healthy 60s")
}

func TestStopUploadsTheLastWrites(t *testing.T) {
	dir := t.TempDir()
	m, stop := startForCommands(
		t,
		newMachine(t),
		"--init",
		"--name=n1",
		"--profile=local",
		"--set=backup-interval=1m,backup-encrypt-to=none,backup-to="+dir,
	)
	delete(m, "BATON_BACKUP_KEY_FILE")
	m.await(t, "status", "the oldest moment")
	m.expect(t, exitOK, "session open --id cart")
	m.expect(t, exitOK, "session put cart name Lovelace")
	stop()
	m.expect(t, exitOK, "export --session cart --from "+dir, "Lovelace")
}
