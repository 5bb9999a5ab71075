package main

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

func TestExample(t *testing.T) {
	if testing.Short() || !localcluster.CanPartition {
		t.Skip("runs six nodes, on Linux: make test-long")
	}
	bin := t.TempDir()
	if out, err := exec.Command("go", "build", "-o", bin, ".", "../../cmd/node").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	t.Run("to its end", func(t *testing.T) {
		out, err := newCommand(t, bin).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		rest := string(out)
		for _, want := range []string{
			"w1 sends", "w1 is drained", "Preparing", "Pivoting", "Completed",
			"w2 sends", "cut off", "w3 sends", "kill -9", " sends", "the text is whole",
		} {
			var found bool
			if _, rest, found = strings.Cut(rest, want); !found {
				t.Fatalf("%q is missing, or out of order:\n%s", want, out)
			}
		}
	})

	t.Run("interrupted", func(t *testing.T) {
		cmd := newCommand(t, bin)
		stdout, err := cmd.StdoutPipe()
		rig.Must(t, err)
		rig.Must(t, cmd.Start())
		interrupted := false
		lines := bufio.NewScanner(stdout)
		for lines.Scan() {
			if strings.Contains(lines.Text(), "cut off") {
				rig.Must(t, cmd.Process.Signal(os.Interrupt))
				interrupted = true
			}
		}
		err = cmd.Wait()
		if !interrupted || cmd.ProcessState.ExitCode() != 1 {
			t.Errorf("interrupted: %v; exit: %v", interrupted, err)
		}
	})
}

// newCommand returns the command that runs the example. When the test ends, the example must have left no process and no file.
func newCommand(t *testing.T, bin string) *exec.Cmd {
	node := filepath.Join(bin, "node")
	temp := t.TempDir()
	t.Cleanup(func() {
		rig.Eventually(t, "all nodes and their supervisors have ended", func() bool { return !anyProcessHas("TMPDIR=" + temp) })
		if files, _ := os.ReadDir(temp); len(files) > 0 {
			t.Errorf("the example has left %v", files)
		}
	})
	cmd := exec.Command(filepath.Join(bin, "workers"), node)
	cmd.Env = append(os.Environ(), "TMPDIR="+temp)
	return cmd
}

// anyProcessHas reports whether a running process has an entry in its environment.
func anyProcessHas(entry string) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		if environ, _ := os.ReadFile(file); bytes.Contains(environ, []byte(entry+"\x00")) {
			return true
		}
	}
	return false
}
