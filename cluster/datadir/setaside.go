package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// setAsidePrefix begins the name of the directory, within a data directory, that holds damaged files.
const setAsidePrefix = "damaged-"

// SetAsideName returns the beginning of the name of a directory for files that are set aside now.
func SetAsideName(now time.Time) string {
	return setAsidePrefix + now.UTC().Format("20060102T150405Z") + "-"
}

// SetAsideDirs returns the directories in which a node has kept its damaged files, or a database that most voters have
// disagreed with. The oldest comes first.
func SetAsideDirs(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), setAsidePrefix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// MakeSetAsideDir creates a directory for damaged files. If there is a log to set aside, it deletes the files of earlier
// damage, so that they cannot fill the disk. Outvoted databases stay.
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

// MoveAside durably moves files or directories from dir to aside, one after the other. It skips those that are missing.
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

// SetAsideError explains an error of setting files aside. It returns nil for nil.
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
