package upgrade_test

import (
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// stablePackages are those that CONTRIBUTING.md calls stable.
var stablePackages = []string{
	".", "admin", "backend", "backend/scsstore", "batontest", "cli", "cli/extras", "handlers", "pki", "server", "server/auth",
}

// intendedChanges holds how the lines begin that apidiff may print, after their package. A change that breaks a program
// needs its step in CHANGELOG.md.
var intendedChanges = []string{
	"admin: FeatureLevel: value changed",
}

func TestStablePackagesStayCompatible(t *testing.T) {
	apidiff, formerTree := buildPackage(t, filepath.Join(root, "tools"), "golang.org/x/exp/cmd/apidiff"), checkOut(t, formerCommit)
	var changes []string
	for _, dir := range stablePackages {
		importPath, formerAPI := path.Join("github.com/baton-cluster/baton", dir), filepath.Join(t.TempDir(), "api")
		run(t, formerTree, apidiff, "-w", formerAPI, importPath)
		cmd := exec.CommandContext(t.Context(), apidiff, "-incompatible", formerAPI, importPath)
		cmd.Dir, cmd.Stderr = root, t.Output()
		out, err := cmd.Output()
		rig.Must(t, err)
		for line := range strings.Lines(string(out)) {
			changes = append(changes, dir+": "+strings.Trim(line, "- \n"))
		}
	}
	for _, intended := range intendedChanges {
		i := slices.IndexFunc(changes, func(change string) bool { return strings.HasPrefix(change, intended) })
		if i < 0 {
			t.Fatalf("apidiff does not report %q, but %q", intended, changes)
		}
		changes = slices.Delete(changes, i, i+1)
	}
	for _, change := range changes {
		t.Errorf("a program for the former release may no longer compile: %s", change)
	}
}
