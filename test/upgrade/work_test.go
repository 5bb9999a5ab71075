package upgrade_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// loneNode is a cluster of one node.
type loneNode struct {
	t                  *testing.T
	program, data, pki string
	mgmt               string
}

func (n loneNode) start(env ...string) (stop func()) {
	cmd := exec.Command(n.program, "start", "--name", "n1", "--data", n.data, "--pki", n.pki, "--bootstrap-expect", "1",
		"--user-addr", rig.FreeAddr(n.t), "--mgmt-addr", n.mgmt, "--supervise=false")
	cmd.Env = append(env, "XDG_STATE_HOME="+n.t.TempDir())
	cmd.Stderr = n.t.Output()
	rig.Must(n.t, cmd.Start())
	stop = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	n.t.Cleanup(stop)
	n.await("status", "quorum")
	return stop
}

func (n loneNode) command(line string) (string, error) {
	cmd := exec.CommandContext(n.t.Context(), n.program, strings.Fields(line)...)
	cmd.Env = []string{"BATON_ADDR=" + n.mgmt, "BATON_PKI=" + n.pki}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return string(out), err
}

func (n loneNode) run(line string) string {
	n.t.Helper()
	out, err := n.command(line)
	rig.Must(n.t, err)
	return out
}

// await repeats a command until its output has a text.
func (n loneNode) await(line, text string) {
	n.t.Helper()
	rig.Timeout(hangLimit).Await(n.t, line, func() error {
		out, err := n.command(line)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("%q is not in: %s", text, out)
		}
		return err
	})
}

func (n loneNode) wantEffects(session string, want int) {
	n.t.Helper()
	if out, _ := n.command("session get " + session + " effects"); strings.Count(out, "+") != want {
		n.t.Errorf("the work of %s has these effects, want %d: %s", session, want, out)
	}
}

// After a restore of the old release's backup, pending work goes on, and what awaited an operator still does.
func TestWorkOfTheOldReleaseGoesOn(t *testing.T) {
	const source = "test/upgrade/testdata/work"
	current := buildPackage(t, root, source)
	tree := checkOutRelease(t, refusedRelease)
	rig.Must(t, os.CopyFS(filepath.Join(tree, source), os.DirFS(filepath.Join(root, source))))
	certificates := filepath.Join(t.TempDir(), "pki")
	rig.Must(t, pki.Init(certificates))
	rig.Must(t, pki.Issue(certificates, "n1", []string{"127.0.0.1"}))
	pending := []string{"alarm", "task", "workflow"}
	kept := []string{"kept-alarm", "kept-occurrence", "kept-result", "kept-message"}

	old := loneNode{t, buildPackage(t, tree, source), t.TempDir(), certificates, rig.FreeAddr(t)}
	stop := old.start("WORK=broken")
	for _, id := range append(pending, kept...) {
		old.run("session open --id " + id)
		old.run("session call " + id + " begin")
	}
	for _, id := range append(kept, "workflow") {
		old.await("session list --failures", id)
	}
	backup := filepath.Join(t.TempDir(), "backup.snap")
	old.run("snapshot save " + backup)
	stop()

	n := loneNode{t, current, t.TempDir(), certificates, rig.FreeAddr(t)}
	n.run(fmt.Sprintf("snapshot restore %s --name n1 --data %s --mgmt-addr %s", backup, n.data, n.mgmt))
	n.start()
	for _, id := range pending {
		n.await("session get "+id+" effects", "+")
	}
	for _, id := range kept {
		n.wantEffects(id, 0)
		n.await("session list --failures", id)
	}
	n.run("session retry --all")
	for _, id := range append(pending, kept...) {
		n.await("session get "+id+" effects", "+")
		n.wantEffects(id, 1)
	}
	if out := n.run("status"); strings.Contains(out, "failed work") {
		t.Errorf("work is still listed: %s", out)
	}
	n.run("verify --deep")
}
