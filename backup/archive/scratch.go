package archive

import (
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env/tempdir"
)

// WithScratch calls use with an empty state in a private directory of TMPDIR, and deletes that afterwards. The Reader that
// use gets is r, but fails once the state cannot be written, which would otherwise grow in memory.
func (r *Reader) WithScratch(use func(*Reader, *fsm.FSM) error) error {
	dir, remove, err := tempdir.New("baton-replay-*")
	if err != nil {
		return errScratch(err)
	}
	defer remove()
	state := fsm.New(nil)
	defer state.Close()
	var failure atomic.Pointer[error]
	cfg := database.Config{Path: filepath.Join(dir, database.DirName), OnFailure: func(err error) { failure.CompareAndSwap(nil, &err) }}
	if _, err := state.OpenDatabase(cfg, raft.NewInmemSnapshotStore(), func() {}); err != nil {
		return errScratch(err)
	}
	guarded := *r
	guarded.OnRead = func(bytes int64) error {
		if err := failure.Load(); err != nil {
			return errScratch(*err)
		}
		if r.OnRead == nil {
			return nil
		}
		return r.OnRead(bytes)
	}
	return use(&guarded, state)
}

func errScratch(err error) error {
	return fmt.Errorf("%w; set TMPDIR to a directory with room for the state of one cell", err)
}
