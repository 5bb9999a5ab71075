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
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// newDiskDir is the directory that a new file system contains, for example a container's
// volume.
const newDiskDir = "lost+found"

// Draft is a state in a new data directory, into which a backup is read for Dir.Restore. No node starts on the
// directory until Restore has succeeded.
type Draft struct {
	// BeforeFinish, if set, is the last step of Restore. Its error leaves the restore unfinished.
	BeforeFinish func() error

	fsm     *fsm.FSM
	dir     string
	besides []string
	// followsKill is set if an earlier restore has left its mark, which stays until a restore succeeds.
	followsKill bool
	finished    bool
	failure     atomic.Pointer[error] // of a write
}

// NewDraft returns an empty state, which the caller closes. It deletes the remains of an unfinished restore, and returns
// BAD_REQUEST if the directory is not empty then. The directory may hold the files or directories at the paths besides.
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

// Claim announces that the caller will create a file or directory as a part of the restore. If its path is in the data
// directory, it is deleted with the remains of the restore.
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

// finish lets a node start on the directory.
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

// Store returns the state.
func (d *Draft) Store() *store.Store { return d.fsm.Store() }

// FSM returns the state machine of the state, for the replay of a log.
func (d *Draft) FSM() *fsm.FSM { return d.fsm }

// Explain returns the error of a failed write in place of err, if there is one.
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

// Close leaves the directory as it was, unless Restore has succeeded. If files cannot be deleted, the directory keeps
// its mark.
func (d *Draft) Close() {
	d.fsm.Close()
	if !d.finished && d.mark().removeFiles(d.besides) == nil && !d.followsKill {
		_ = d.mark().remove()
	}
}
