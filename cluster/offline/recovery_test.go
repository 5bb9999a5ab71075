package offline

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

func testKeys([]byte, uint64) ([]byte, error) { return make([]byte, wire.WrappedRootBytes), nil }

// TestRestoreOnNewDisk: the root of a new file system has a directory of its own.
func TestRestoreOnNewDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	rig.Must(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
	lock, err := datadir.LockDir(dir)
	rig.Must(t, err)
	defer func() { _ = lock.Close() }()
	off, err := Open(lock, nil)
	rig.Must(t, err)
	draft, err := off.NewDraft()
	rig.Must(t, err)
	defer draft.Close()
	rig.Must(t, off.Restore(draft, "n1", "127.0.0.1:7401", store.Recovery{}, testKeys))
	if _, err := off.NewDraft(); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("over another: %v", err)
	}
}
