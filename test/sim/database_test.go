package sim

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm/database"
)

// databaseFiles holds the files of the product's database, with what has been synced of them.
type databaseFiles struct {
	*vfs.MemFS
	linking sync.Mutex // a link and a copy of a MemFS must not overlap
}

func newDatabaseFiles() *databaseFiles { return &databaseFiles{MemFS: vfs.NewCrashableMem()} }

func (f *databaseFiles) Link(from, to string) error {
	f.linking.Lock()
	defer f.linking.Unlock()
	return f.MemFS.Link(from, to)
}

// makeDurableDir creates the data directory, which the product has created among the real files.
func (f *databaseFiles) makeDurableDir(dir string) {
	_ = f.MkdirAll(dir, 0o700)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if parent, err := f.OpenDir(filepath.Dir(dir)); err == nil {
			_ = errors.Join(parent.Sync(), parent.Close())
		}
	}
}

// cutDatabase gives the next process a copy of the database's files, so that the present one no longer changes them.
// The copy has a share of what was not synced. d.mu is held.
func (d *simDisk) cutDatabase(percent int) {
	old := d.database
	old.linking.Lock()
	defer old.linking.Unlock()
	rng := rand.New(rand.NewPCG(d.rng.Uint64(), 0)) // the copy draws in the order of maps
	d.database = &databaseFiles{MemFS: old.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})}
}

// damageCheckpoints removes a file of each checkpoint, and names them. No process runs.
func (d *simDisk) damageCheckpoints(dir string) (damaged string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir = filepath.Join(dir, database.DirName)
	names, _ := d.database.List(dir)
	slices.Sort(names)
	for _, name := range names {
		files, _ := d.database.List(filepath.Join(dir, name))
		if !strings.HasPrefix(name, "checkpoint-") || len(files) == 0 {
			continue
		}
		slices.Sort(files)
		path := filepath.Join(name, files[d.rng.IntN(len(files))])
		if d.database.Remove(filepath.Join(dir, path)) == nil {
			damaged += path + " is missing "
		}
	}
	return damaged
}

var _ statedb.TunedDisk = (*simDisk)(nil)

// TuneDatabase gives each start a tiny cache, and other sizes of write-backs and summaries. A disk that fails takes no new rows.
func (d *simDisk) TuneDatabase(cfg *database.Config) {
	d.mu.Lock()
	defer d.mu.Unlock()
	cfg.CacheBytes, cfg.ChangedBytes = 64<<10, 16<<10<<d.rng.IntN(5)
	cfg.SummaryBytes = cfg.ChangedBytes / 32 // from one summary of a login to about thirty
	cfg.FS = errorfs.Wrap(d.database, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpCreate || !strings.HasSuffix(op.Path, ".sst") || !strings.Contains(op.Path, "working") {
			return nil
		}
		err := d.beginWriteBack()
		if err != nil {
			// Pebble repeats a failed flush at once until it is closed. Virtual time must pass meanwhile,
			// because the node waits for its clients before it closes the database.
			time.Sleep(syncTime)
		}
		return err
	}))
}

// beginWriteBack returns the error of the creation of a database file.
func (d *simDisk) beginWriteBack() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.told("write-back")
	if d.doomedWriteBack != nil {
		d.fail, d.part, d.ill = d.doomedWriteBack, partAll, true
		d.doomedWriteBack = nil
	}
	if d.part == partAll {
		return d.fail
	}
	return nil
}

func (d *simDisk) failNextWriteBack(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.doomedWriteBack = err
}

// LogLimits makes snapshots frequent on most disks, and the log so short that they are sent.
func (d *simDisk) LogLimits() group.LogLimits {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.shortLogs && d.rng.IntN(3) > 0 {
		return group.LogLimits{Entries: 8 << d.rng.IntN(3), Bytes: 4 << 20, Trailing: 1 << d.rng.IntN(13), TrailingBytes: 1 << 20}
	}
	if d.rng.IntN(4) == 0 {
		return group.LogLimits{}
	}
	return group.LogLimits{Entries: 1024, Bytes: 4 << 20, Trailing: 256, TrailingBytes: 1 << 20}
}
