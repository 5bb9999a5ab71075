package upgrade_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestFormerPagesRunUnchanged runs the former release's package test/tutorials, and so the programs and commands that
// its pages print, against nodes of this build.
func TestFormerPagesRunUnchanged(t *testing.T) {
	current, formerTree := buildProgram(t, root), checkOut(t, formerCommit)
	former, tests := buildProgram(t, formerTree), filepath.Join(t.TempDir(), "tutorials")
	// That test expects a wrong plural in a note of the status, which no page prints.
	run(t, formerTree, "sed", "-i", "s/had 1 requests refused/had 1 request refused/", "test/tutorials/logins_test.go")
	run(t, formerTree, "go", "test", "-c", "-trimpath", "-vet=off", "-o", tests, "./test/tutorials")
	runPages := func(t *testing.T, tree string, flags ...string) {
		bin, err := filepath.Abs(filepath.Join(root, "bin"))
		rig.Must(t, err)
		rig.Must(t, os.MkdirAll(filepath.Join(tree, "bin"), 0o755))
		rig.Must(t, os.Symlink(filepath.Join(bin, "python-env"), filepath.Join(tree, "bin/python-env")))
		// The former program writes the tutorials' projects, which get the SDKs of the tree.
		program := fmt.Sprintf("#!/bin/sh\n[ \"$1\" != new ] || exec %q \"$@\" --clone %q\nexec %q \"$@\"\n", former, tree, current)
		rig.Must(t, os.WriteFile(filepath.Join(tree, "bin/baton"), []byte(program), 0o755))
		run(t, tree, "make", "sdk")
		cmd := exec.CommandContext(t.Context(), tests, append(flags, "-test.v", "-test.run=^Test(Tutorials|Guides|OneNode|LoginsPage)$")...)
		cmd.Dir, cmd.Stdout, cmd.Stderr = filepath.Join(tree, "test/tutorials"), t.Output(), t.Output()
		cmd.Env = append(os.Environ(), "BATON_TUTORIALS=1", "PYTHONPATH="+filepath.Join(tree, "sdk/python/src"))
		rig.Must(t, cmd.Run())
	}
	t.Run("with the former SDKs", func(t *testing.T) {
		// Handlers in Go are linked with their node, which would be the former one.
		runPages(t, formerTree, "-test.skip=^Test(Tutorials|Guides)$/^go$")
	})
	t.Run("with these SDKs", func(t *testing.T) {
		tree := t.TempDir()
		run(t, root, "sh", "-c", `git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -x -C "$0"`, tree)
		for _, dir := range []string{"docs", "examples", "test/tutorials"} {
			rig.Must(t, os.RemoveAll(filepath.Join(tree, dir)))
			rig.Must(t, os.CopyFS(filepath.Join(tree, dir), os.DirFS(filepath.Join(formerTree, dir))))
		}
		runPages(t, tree)
	})
}
