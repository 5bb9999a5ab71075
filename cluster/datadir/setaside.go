package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// setAsidePrefix begins the name of the directory, within a data directory, that holds damaged files.
const setAsidePrefix = "damaged-"

// SetAsideName returns the prefix for the name of a new subdirectory in which a node keeps files that it no longer
// trusts. The prefix contains the given time, as in "damaged-20260102T150405Z-", and the caller appends a unique
// suffix.
func SetAsideName(now time.Time) string {
	return setAsidePrefix + now.UTC().Format("20060102T150405Z") + "-"
}

// SetAsideDirs returns the paths of the subdirectories of a data directory in which the node has kept files that it no
// longer trusts, oldest first. Each holds either damaged files, or a database whose content differed from that of most
// voters.
func SetAsideDirs(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), setAsidePrefix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// MakeSetAsideDir creates a subdirectory of the data directory to which damaged files can be moved, and returns its
// path. If the data directory has a log or snapshots, MakeSetAsideDir first deletes the subdirectories from earlier
// damage, so that they cannot fill the disk. It never deletes a database that was set aside because it differed from
// that of most voters.
func MakeSetAsideDir(dir string, now time.Time) (string, error) {
	if hasRaftFiles(dir) {
		for _, former := range slices.DeleteFunc(SetAsideDirs(dir), wire.IsOutvotedDir) {
			if err := os.RemoveAll(former); err != nil {
				return "", SetAsideError(err)
			}
		}
	}
	aside, err := os.MkdirTemp(dir, SetAsideName(now))
	return aside, SetAsideError(err)
}

// MoveAside moves the named files or directories out of the data directory dir into the directory whose path is the
// second argument. It syncs each move before it begins the next, and skips names that do not exist.
func MoveAside(dir, aside string, names ...string) error {
	for _, name := range names {
		err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, filepath.Base(name)))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err := errors.Join(err, raftlog.SyncDir(aside), raftlog.SyncDir(filepath.Dir(filepath.Join(dir, name)))); err != nil {
			return SetAsideError(err)
		}
	}
	return nil
}

// SetAsideError wraps err in an UNAVAILABLE error which says that the damaged files could not be moved away. It returns
// nil if err is nil.
func SetAsideError(err error) error {
	if err == nil {
		return nil
	}
	return wire.Errorf(wire.Code_UNAVAILABLE, "the damaged files cannot be set aside: %w", err)
}

// hasRaftFiles reports whether a data directory has a log or snapshots.
func hasRaftFiles(dir string) bool {
	return slices.ContainsFunc([]string{raftlog.LogDir, raftlog.SnapshotDir}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}
