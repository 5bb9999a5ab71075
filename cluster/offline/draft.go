package offline

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// newDiskDir is the directory that a freshly formatted file system contains, such as a container's volume. A data
// directory that has only this entry counts as empty.
const newDiskDir = "lost+found"

// Draft is the state of a restore in progress. The caller loads a backup into the Draft, and passes the Draft to
// Dir.Restore. Until Restore has succeeded, a marker file keeps nodes from starting on the data directory.
type Draft struct {
	// BeforeFinish, if set, is called by Dir.Restore after the new cluster is written, and before a node may start on
	// the directory. If BeforeFinish fails, the restore fails.
	BeforeFinish func() error

	fsm *fsm.FSM
	dir string
	// besides holds the paths of the caller's own files in the data directory, which are never deleted.
	besides []string
	// followsKill is set if the directory already had the marker file of an unfinished restore, for example because
	// that restore was killed. Close then leaves the marker in place, unless this restore has succeeded.
	followsKill bool
	finished    bool
	// failure holds the error of the database's first failed write, or nil.
	failure atomic.Pointer[error]
}

// NewDraft begins a restore, and returns its empty state, which the caller must close. It first deletes the files of an
// earlier, unfinished restore. It then fails with BAD_REQUEST unless the data directory is empty. The arguments are the
// paths of files or directories that may be there nevertheless, such as the node's certificates.
func (o *Dir) NewDraft(besides ...string) (*Draft, error) {
	d := &Draft{fsm: fsm.New(nil), dir: o.lock.Dir(), besides: besides}
	if err := d.mark().removeFiles(besides); err != nil {
		return nil, err
	}
	held, err := os.ReadDir(d.dir)
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory cannot be read: %w", err)
	}
	for _, e := range held {
		if !slices.Contains([]string{datadir.LockFile, newDiskDir, restoreMarkFile}, e.Name()) && !isAnyOf(besides, e) {
			return nil, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"%s is not empty (%s): a backup is restored into a new data directory",
				d.dir,
				e.Name(),
			)
		}
	}
	o.record = datadir.NewRecord(d.dir)
	d.followsKill = d.mark().exists()
	if err := d.mark().write(); err != nil {
		return nil, err
	}
	cfg := database.Config{OnFailure: func(err error) { d.failure.CompareAndSwap(nil, &err) }}
	if _, err := statedb.Open(d.fsm, o.disk, d.dir, cfg, raft.NewInmemSnapshotStore(), func() {}); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// isAnyOf reports whether e is the file or directory at one of the paths.
func isAnyOf(paths []string, e os.DirEntry) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		a, errA := os.Stat(path)
		b, errB := e.Info()
		return errA == nil && errB == nil && os.SameFile(a, b)
	})
}

func (d *Draft) mark() restoreMark { return restoreMark{d.dir} }

// Claim registers a file or directory that the caller is about to create as a part of the restore, so that it is
// deleted if the restore does not finish. Claim ignores a path outside the data directory. For a nested path, it
// registers the whole entry of the data directory that contains the path.
func (d *Draft) Claim(path string) error {
	dir, errDir := filepath.Abs(d.dir)
	path, errPath := filepath.Abs(path)
	if err := errors.Join(errDir, errPath); err != nil {
		return d.mark().explain(err)
	}
	inside, ok := strings.CutPrefix(path, dir+string(filepath.Separator))
	if !ok {
		return nil
	}
	name, _, _ := strings.Cut(inside, string(filepath.Separator))
	return d.mark().write(name)
}

// finish calls BeforeFinish, and then removes the restore's marker file, so that a node can start on the directory.
func (d *Draft) finish() error {
	if d.BeforeFinish != nil {
		if err := d.BeforeFinish(); err != nil {
			return err
		}
	}
	err := d.mark().remove()
	d.finished = err == nil
	return err
}

// Store returns the draft's state, into which the caller loads the backup.
func (d *Draft) Store() *store.Store { return d.fsm.Store() }

// FSM returns the draft's state machine, to which the caller can apply the log entries of a continuous backup.
func (d *Draft) FSM() *fsm.FSM { return d.fsm }

// Explain returns the error to report for a step of the restore that has returned err, which may be nil. The database
// is written in the background. If such a write has failed, as on a full disk, Explain returns that failure with advice
// for the operator. Otherwise it returns err.
func (d *Draft) Explain(err error) error {
	if failure := d.failure.Load(); failure != nil {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the state cannot be written to %s: %w; make room there, and restore again",
			d.dir,
			*failure,
		)
	}
	return err
}

// UntilFailure wraps the reader of a backup, so that reading fails as soon as a write to the draft's database has
// failed. Otherwise the rest of the backup would pile up in memory.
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

// Close closes the draft's database. Unless Dir.Restore has succeeded, it also deletes the files that the restore has
// created. If some cannot be deleted, the restore's marker file stays, so that no node starts on the remains.
func (d *Draft) Close() {
	d.fsm.Close()
	if !d.finished && d.mark().removeFiles(d.besides) == nil && !d.followsKill {
		_ = d.mark().remove()
	}
}
