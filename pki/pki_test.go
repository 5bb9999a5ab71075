package pki_test

import (
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/pki"
)

func TestFilesOfACluster(t *testing.T) {
	dir := t.TempDir()
	machine := filepath.Join(t.TempDir(), "n2")
	wantKind := func(step string, err error, want pki.Kind) {
		t.Helper()
		if pki.KindOf(err) != want || (err == nil) != (want == 0) {
			t.Fatalf("%s: got %v of kind %d, want kind %d", step, err, pki.KindOf(err), want)
		}
	}
	wantKind("Issue before Init", pki.Issue(dir, "n1", nil), pki.Missing)
	wantKind("Init", pki.Init(dir), 0)
	wantKind("a second Init", pki.Init(dir), pki.Exists)
	wantKind("Issue for a reserved name", pki.Issue(dir, "ca", nil), pki.Invalid)
	wantKind("Issue", pki.Issue(dir, "n1", []string{"127.0.0.1"}), 0)
	wantKind("Renew", pki.Renew(dir, "n1"), 0)
	wantKind("IssueInto", pki.IssueInto(dir, machine, "n2", nil), 0)
	conf, err := pki.LoadClient(machine)
	wantKind("LoadClient", err, 0)
	if conf.ServerName != pki.ServerName {
		t.Errorf("a client verifies the name %q", conf.ServerName)
	}
}
