package cluster

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// newDiskDir is the directory that a new file system contains, for example a container's
// volume.
const newDiskDir = "lost+found"

// Draft is a state in a new data directory, into which a backup is read for Offline.Restore.
type Draft struct {
	fsm     *fsm.FSM
	dir     string
	failure atomic.Pointer[error] // of a write
}

// NewDraft returns an empty state, which the caller closes. It returns BAD_REQUEST if the directory is not empty.
// The directory may hold the files or directories at the paths besides.
func (o *Offline) NewDraft(besides ...string) (*Draft, error) {
	d := &Draft{fsm: fsm.New(nil), dir: o.lock.Dir()}
	held, err := os.ReadDir(d.dir)
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory cannot be read: %w", err)
	}
	for _, e := range held {
		if e.Name() != lockFile && e.Name() != newDiskDir && !slices.ContainsFunc(besides, func(path string) bool { return isEntry(path, e) }) {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "%s is not empty (%s): a backup is restored into a new data directory", d.dir, e.Name())
		}
	}
	cfg := database.Config{OnFailure: func(err error) { d.failure.CompareAndSwap(nil, &err) }}
	if _, err := openDatabase(d.fsm, o.disk, d.dir, cfg, raft.NewInmemSnapshotStore(), func() {}); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

func isEntry(path string, e os.DirEntry) bool {
	a, errA := os.Stat(path)
	b, errB := e.Info()
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// Store returns the state.
func (d *Draft) Store() *store.Store { return d.fsm.Store() }

// Explain returns the error of a failed write in place of err, if there is one.
func (d *Draft) Explain(err error) error {
	if failure := d.failure.Load(); failure != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the state cannot be written to %s: %w; make room there, and restore again", d.dir, *failure)
	}
	return err
}

// UntilFailure returns a reader of r that fails once a write has failed. The state would otherwise grow in memory.
func (d *Draft) UntilFailure(r io.Reader) io.Reader { return draftReader{r, d} }

type draftReader struct {
	r     io.Reader
	draft *Draft
}

func (r draftReader) Read(p []byte) (int, error) {
	if err := r.draft.Explain(nil); err != nil {
		return 0, err
	}
	return r.r.Read(p)
}

// Close leaves the directory as it was, unless Restore has written the state.
func (d *Draft) Close() {
	d.fsm.Close()
	_ = os.Remove(filepath.Join(d.dir, database.DirName)) // only if it is empty
}
