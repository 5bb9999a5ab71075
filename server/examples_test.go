package server_test

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
)

// TestExamplesRunAsTheGuideShowsThem builds and runs the two programs of the guide,
// and checks that the guide shows the server to the letter.
func TestExamplesRunAsTheGuideShowsThem(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../docs/guides/deploy-apps.md")
	rig.Must(t, err)
	src, err := os.ReadFile("../examples/server/main.go")
	rig.Must(t, err)
	_, body, _ := bytes.Cut(src, []byte("package main\n"))
	if !bytes.Contains(guide, bytes.TrimSpace(body)) {
		t.Error("deploy-apps.md does not show examples/server/main.go as it is")
	}
	dir := t.TempDir()
	build(t, dir, "../examples/server", "../examples/client")
	srv := exec.Command(filepath.Join(dir, "server"), "dev", "--json", "--dir", filepath.Join(dir, "dev"))
	srv.Stderr = os.Stderr
	stdout, err := srv.StdoutPipe()
	rig.Must(t, err)
	rig.Must(t, srv.Start())
	t.Cleanup(func() {
		_ = srv.Process.Kill()
		_ = srv.Wait()
	})
	var dev struct {
		PKI   string
		Nodes []struct {
			UserAddr string `json:"user_addr"`
		}
	}
	rig.Must(t, json.NewDecoder(stdout).Decode(&dev))
	out, err := exec.CommandContext(rig.Context(t), filepath.Join(dir, "client"), dev.Nodes[0].UserAddr, dev.PKI).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if !strings.HasPrefix(string(out), "votes: 1; pushed: ada; served by n") {
		t.Fatalf("the client said %q", out)
	}
	rig.Must(t, srv.Process.Signal(os.Interrupt))
	rig.Must(t, srv.Wait())
}

// build writes the programs of packages to out. It leaves out what only debuggers need, as go test
// does: linking takes half the time.
func build(t *testing.T, out string, packages ...string) {
	t.Helper()
	args := append([]string{"build", "-ldflags=-s -w", "-o", out}, packages...)
	if text, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
}

// TestTicket compares with what the JavaScript client writes.
func TestTicket(t *testing.T) {
	const want = "eyJpZCI6InJvb20tNyIsInNlY3JldCI6IkFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE9In0="
	if got := baton.Ticket("room-7", make([]byte, 32)); got != want {
		t.Error(got)
	}
}
