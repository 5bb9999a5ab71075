package tempdir

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

func TestDirectoryEndsWithAKilledProcess(t *testing.T) {
	if os.Getenv("TEMPDIR_TEST_CHILD") != "" {
		dir, _, err := New("data-*")
		if err != nil || os.WriteFile(filepath.Join(dir, "file"), []byte("private"), 0o600) != nil {
			os.Exit(1)
		}
		_ = syscall.Kill(0, syscall.SIGKILL) // its whole group
	}
	ended, held, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	tmp := t.TempDir()
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "TEMPDIR_TEST_CHILD=1", "TMPDIR="+tmp)
	child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	child.ExtraFiles = []*os.File{held} // the janitor inherits it
	err = child.Run()
	if child.ProcessState.Exited() {
		t.Fatalf("the child was not killed: %v", err)
	}
	held.Close()
	_, _ = ended.Read(make([]byte, 1))
	if left, err := os.ReadDir(tmp); len(left) > 0 || err != nil {
		t.Errorf("TMPDIR has %v (%v)", left, err)
	}
}
