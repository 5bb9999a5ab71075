package database

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// instance is an open pebble database in a subdirectory of its own. A DB has one, except for a moment after an erasure.
// The subdirectory is deleted when the last user has released the instance.
type instance struct {
	*pebble.DB
	dir    *Dir
	name   string
	erased uint64 // see Checkpoint.Erased
	users  atomic.Int64
	views  openViews
}

// openInstance opens pebble on the files of a checkpoint, or without files if from is nil. The caller is the first user.
func (db *DB) openInstance(from *Checkpoint) (_ *instance, err error) {
	d := db.dir
	in := &instance{dir: d, name: d.newName("working")}
	in.users.Store(1)
	if err = d.copyFiles(from, in.name); err == nil {
		options := db.pebbleOptions()
		options.ErrorIfNotExists = from != nil
		in.DB, err = pebble.Open(d.path(in.name), options)
	}
	if err != nil {
		d.release(in.name)
		return nil, err
	}
	if from != nil {
		in.setErased(from.Erased)
	}
	return in, nil
}

func (in *instance) setErased(mark uint64) {
	in.erased = mark
	in.dir.setErased(in.name, mark)
}

// removeManifestsOf deletes the copies of a checkpoint's manifests. Pebble has written a new manifest when it opened
// the instance, and would keep the former one.
func (in *instance) removeManifestsOf(c *Checkpoint) error {
	for _, f := range c.Files {
		if !strings.HasPrefix(f.Name, "MANIFEST-") {
			continue
		}
		if err := in.dir.fs.Remove(in.dir.path(in.name, f.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (in *instance) acquire() *instance {
	in.users.Add(1)
	return in
}

func (in *instance) release() {
	if in.users.Add(-1) > 0 {
		return
	}
	if err := in.Close(); err != nil {
		in.dir.cfg.Log.Warn("the database was not closed cleanly", "err", err)
	}
	in.dir.release(in.name)
}

// openViews tracks the views of an instance. Compactions keep every value that an open view can read.
type openViews struct {
	mu     sync.Mutex
	open   map[uint64]struct{} // by number
	opened uint64              // the number of the newest view
}

func (v *openViews) add() (number uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.open == nil {
		v.open = map[uint64]struct{}{}
	}
	v.opened++
	v.open[v.opened] = struct{}{}
	return v.opened
}

func (v *openViews) remove(number uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.open, number)
}

func (v *openViews) newest() uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.opened
}

// anyUpTo reports whether a view with at most the given number is still open.
func (v *openViews) anyUpTo(number uint64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for n := range v.open {
		if n <= number {
			return true
		}
	}
	return false
}
