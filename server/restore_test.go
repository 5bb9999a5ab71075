package server_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

func newClusterIn(data string) recovery.NewCluster {
	return recovery.NewCluster{Data: data, PKI: filepath.Join(data, "pki"), InitPKI: true, Name: "n1", MgmtAddr: "127.0.0.1:7401"}
}

// copyDir returns what a kill would leave of a directory.
func copyDir(t *testing.T, dir string) string {
	to := filepath.Join(t.TempDir(), "copy")
	rig.Must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// atEnd is a reader that calls a function, and is empty.
type atEnd func()

func (fn atEnd) Read([]byte) (int, error) {
	fn()
	return 0, io.EOF
}

// atLastStep is a context that calls a function when a restore has written everything, and then reports its end.
type atLastStep struct {
	context.Context
	fn func()
}

func (c atLastStep) Err() error {
	c.fn()
	return context.Canceled
}

// TestKilledRestore: a restore is killed while it reads the backup, and after it has written all of its files.
func TestKilledRestore(t *testing.T) {
	t.Parallel()
	ctx, c := rig.Context(t), newClusterIn(filepath.Join(t.TempDir(), "n1"))
	var remains []string
	kill := func() { remains = append(remains, copyDir(t, c.Data)) }
	_, err := recovery.Restore(atLastStep{ctx, kill}, c, io.MultiReader(emptyBackup(t), atEnd(kill)))
	if _, statErr := os.Stat(c.Data); !errors.Is(err, context.Canceled) || statErr == nil || len(remains) != 2 {
		t.Fatalf("an interrupted restore returned %v after %d steps; its directory: %v", err, len(remains), statErr)
	}
	certs := t.TempDir()
	rig.Must(t, pki.InitShared(certs, "n1", "127.0.0.1"))
	for _, dir := range remains {
		cfg := server.Config{
			Name:     "n1",
			Data:     dir,
			PKI:      certs,
			UserAddr: rig.FreeAddr(t),
			MgmtAddr: rig.FreeAddr(t),
			Expect:   1,
			Profile:  "local",
			Mux:      handlers.KV(),
		}
		founding := recovery.FoundingConfig{Data: dir, PKI: certs, MgmtAddr: cfg.MgmtAddr}
		wantCode(t, recovery.CheckFounding(ctx, founding, func(time.Duration) {}), wire.Code_INTERNAL)
		n, err := server.Open(ctx, cfg)
		if err == nil {
			_ = n.Close()
		}
		wantCode(t, err, wire.Code_INTERNAL)
		_, err = recovery.Recover(newClusterIn(dir), true)
		wantCode(t, err, wire.Code_INTERNAL)

		own := filepath.Join(dir, "sessions.snap")
		rig.Must(t, os.WriteFile(own, nil, 0o600))
		_, err = recovery.Restore(t.Context(), newClusterIn(dir), emptyBackup(t))
		wantCode(t, err, wire.Code_BAD_REQUEST)
		rig.Must(t, os.Remove(own)) // the restore has left it alone

		_, err = recovery.Restore(t.Context(), newClusterIn(dir), io.LimitReader(emptyBackup(t), 20))
		wantCode(t, err, wire.Code_SNAPSHOT_BAD)
		wantCode(t, recovery.CheckFounding(ctx, founding, func(time.Duration) {}), wire.Code_INTERNAL)

		_, err = recovery.Restore(t.Context(), newClusterIn(dir), emptyBackup(t))
		rig.Must(t, err)
		rig.Must(t, recovery.CheckFounding(ctx, founding, func(time.Duration) {}))
		_, err = recovery.Restore(t.Context(), newClusterIn(dir), emptyBackup(t))
		wantCode(t, err, wire.Code_BAD_REQUEST)
	}
}
