package cli

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// writeFunc is an io.Writer.
type writeFunc func([]byte) (int, error)

func (f writeFunc) Write(p []byte) (int, error) { return f(p) }

func TestRehearsalLeavesNoTrace(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	m, stop := startForCommands(
		t,
		newMachine(t),
		"--init",
		"--name",
		"n1",
		"--set=backup-to="+dir,
		"--set=backup-interval=1s,backup-encrypt-to=none",
	)
	m.expect(t, exitOK, "snapshot keygen key")
	m.await(t, "status", "no write is waiting")
	m.expect(t, exitOK, "session open --id cart")
	m.expect(t, exitOK, "session put cart name Lovelace")
	before := markMoment(t)
	m.expect(t, exitOK, "session open --id later")
	m.await(t, "status", "no write is waiting")
	stop()
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	files, _ := filepath.Glob("backups/*")

	m.expect(t, exitOK, "snapshot verify --restore backups", "restored 2 sessions", "read 2 sessions", "can be restored")
	if got := m.expect(t, exitOK, "snapshot verify --restore backups --json --at "+before).fields(t); got["sessions_read"] != 1.0 {
		t.Errorf("at an earlier moment: %v", got)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	onProgress := writeFunc(func(line []byte) (int, error) {
		if bytes.HasPrefix(line, []byte("read ")) {
			interrupt()
		}
		return len(line), nil
	})
	p := &program{console: console{Stdout: io.Discard, Stderr: onProgress, Env: m.lookupEnv}}
	if code := p.Run(ctx, []string{"snapshot", "verify", "--restore", "backups"}); code != exitFailed {
		t.Errorf("an interrupted rehearsal has the exit code %d", code)
	}

	after, _ := filepath.Glob("backups/*")
	left, _ := os.ReadDir(temp)
	if clusters := findLocalClusters(&p.console); len(left) > 0 || len(clusters) != 1 || !slices.Equal(files, after) {
		t.Errorf("the rehearsals have left %v, %d clusters, and the backup %v instead of %v", left, len(clusters), after, files)
	}
}
