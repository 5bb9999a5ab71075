package database

import (
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// DirName is the name of a Dir within a node's data directory.
const DirName = "state"

// fullCheckFile exists from a failed read until a start has found all files intact.
const fullCheckFile = "CHECK-ALL-FILES"

// Dir is a directory of databases and checkpoints, each in a subdirectory. They share their large files through hard
// links. A subdirectory is deleted when nothing holds it any more. Dir is safe for concurrent use.
type Dir struct {
	cfg    Config
	fs     *summingFS
	blocks *pebble.Cache

	mu    sync.Mutex
	holds map[string]int // by the name of the subdirectory
	// erased has the Checkpoint.Erased of each subdirectory that is held, or is being deleted.
	erased map[string]uint64
}

// OpenDir creates the directory if necessary. It changes no file.
func OpenDir(cfg Config) (*Dir, error) {
	cfg = cfg.withDefaults()
	d := &Dir{cfg: cfg, fs: newSummingFS(cfg.FS), holds: map[string]int{}, erased: map[string]uint64{}}
	if err := d.fs.MkdirAll(cfg.Path, 0o700); err != nil {
		return nil, err
	}
	if err := d.syncDir(d.fs.PathDir(cfg.Path)); err != nil {
		return nil, err
	}
	d.blocks = pebble.NewCache(int64(cfg.CacheBytes / 2))
	return d, nil
}

// Close frees the cache once all databases are closed. Checkpoints that are held stay on the disk.
func (d *Dir) Close() { d.blocks.Unref() }

func (d *Dir) path(names ...string) string {
	return d.fs.PathJoin(append([]string{d.cfg.Path}, names...)...)
}

func (d *Dir) syncDir(path string) error {
	f, err := d.fs.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// newName returns the name for a new subdirectory, which the caller holds.
func (d *Dir) newName(kind string) string {
	name := kind + "-" + strings.ToLower(rand.Text()[:12])
	d.hold(name)
	d.setErased(name, 0)
	return name
}

func (d *Dir) setErased(name string, mark uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.erased[name] = mark
}

// Erased returns the lowest Checkpoint.Erased of all databases and checkpoints in the directory.
func (d *Dir) Erased() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.erased) == 0 {
		return 0
	}
	return slices.Min(slices.Collect(maps.Values(d.erased)))
}

func (d *Dir) hold(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.holds[name]++
}

func (d *Dir) isHeld(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.holds[name] > 0
}

func (d *Dir) release(name string) {
	d.mu.Lock()
	d.holds[name]--
	unused := d.holds[name] == 0
	if unused {
		delete(d.holds, name)
	}
	d.mu.Unlock()
	if unused {
		d.remove(name)
	}
}

func (d *Dir) remove(name string) {
	if err := d.fs.RemoveAll(d.path(name)); err != nil {
		d.cfg.Log.Warn("unused files could not be deleted", "path", d.path(name), "err", err)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.erased, name)
}

// RemoveUnused deletes what earlier processes have left, except the checkpoints that are held. That includes their
// databases, which hold no defined state (D4).
func (d *Dir) RemoveUnused() error {
	names, err := d.fs.List(d.cfg.Path)
	for _, name := range names {
		if !d.isHeld(name) {
			d.remove(name)
		}
	}
	return err
}

// RequireFullCheck makes CheckAtStart read all files, until the next RemoveUnused.
func (d *Dir) RequireFullCheck() {
	if f, err := d.cfg.FS.Create(d.path(fullCheckFile), vfs.WriteCategoryUnspecified); err == nil {
		_ = f.Close() // without the file, the next failed read or the scrub finds the damage again
	}
}

// copyFiles creates a subdirectory with the files of a checkpoint, which may be nil.
func (d *Dir) copyFiles(from *Checkpoint, name string) error {
	return d.copyFilesTo(d.fs, from, d.path(name))
}

func (d *Dir) copyFilesTo(fs vfs.FS, from *Checkpoint, path string) error {
	if err := fs.MkdirAll(path, 0o700); err != nil || from == nil {
		return err
	}
	for _, f := range from.Files {
		copyFile := vfs.Copy
		if f.isImmutable() {
			copyFile = vfs.LinkOrCopy
		}
		if err := copyFile(fs, d.path(from.Name, f.Name), fs.PathJoin(path, f.Name)); err != nil {
			return err
		}
	}
	return nil
}
