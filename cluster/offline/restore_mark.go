package offline

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
)

// restoreMarkFile is the name of the file that marks a data directory as partly restored. The file exists from before a
// restore's first write until after its last. Each line names an entry of the directory that the restore creates in
// addition to restoredFiles.
const restoreMarkFile = "restore-unfinished"

// restoredFiles are the entries of a data directory that every restore creates.
var restoredFiles = []string{database.DirName, raftlog.LogDir, raftlog.SnapshotDir, datadir.NodeFile, datadir.RecordFile}

// CheckRestoreFinished fails if a restore into a data directory has begun and not finished. It changes nothing.
func CheckRestoreFinished(dir string) error {
	if !(restoreMark{dir}).exists() {
		return nil
	}
	return wire.Errorf(
		wire.Code_INTERNAL,
		"a restore into %s has not finished: wait for it if it still runs, or else run `baton snapshot restore` again",
		dir,
	)
}

// restoreMark manages the marker file of an unfinished restore in the data directory dir. The marker makes a restore
// all or nothing: no node starts while it exists, and it tells the next restore which files to delete.
type restoreMark struct{ dir string }

func (m restoreMark) path() string { return filepath.Join(m.dir, restoreMarkFile) }

func (m restoreMark) exists() bool {
	_, err := os.Lstat(m.path())
	return err == nil
}

// write creates the marker file if necessary, appends the given names of directory entries to it, and syncs it.
func (m restoreMark) write(names ...string) error {
	f, err := os.OpenFile(m.path(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return m.explain(err)
	}
	_, err = f.WriteString(strings.Join(names, "\n") + "\n")
	return m.explain(errors.Join(err, f.Sync(), f.Close(), raftlog.SyncDir(m.dir)))
}

// removeFiles deletes the files that an unfinished restore has created, but not the marker file itself, and not the
// files or directories whose paths are given. If there is no marker file, it deletes nothing.
func (m restoreMark) removeFiles(besides []string) error {
	lines, err := os.ReadFile(m.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return m.explain(err)
	}
	written := slices.Concat(restoredFiles, strings.Split(string(lines), "\n"))
	entries, err := os.ReadDir(m.dir)
	for _, e := range entries {
		if slices.Contains(written, strings.TrimSuffix(e.Name(), ".tmp")) && !isAnyOf(besides, e) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(m.dir, e.Name())))
		}
	}
	return m.explain(err)
}

// remove deletes the marker file. It syncs the directory first, so that a crash cannot leave a directory that has lost
// both the marker and some of the restored files.
func (m restoreMark) remove() error {
	if err := raftlog.SyncDir(m.dir); err != nil {
		return m.explain(err)
	}
	if err := os.Remove(m.path()); err != nil {
		return m.explain(err)
	}
	return m.explain(raftlog.SyncDir(m.dir))
}

func (m restoreMark) explain(err error) error {
	if err == nil {
		return nil
	}
	return wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be written: %w", m.dir, err)
}
