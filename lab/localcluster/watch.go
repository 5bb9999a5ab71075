package localcluster

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
)

const (
	// settleTime is how long files must stay unchanged before a change is reported. Editors and
	// compilers write several times.
	settleTime = 100 * time.Millisecond
	// watchedDirsMax bounds the directories that are watched, in case the root is a home directory.
	watchedDirsMax = 2000
)

// sourceExtensions are the files that restart an app. Others, such as its logs, do not.
var sourceExtensions = []string{".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".json", ".py", ".env"}

// WatchSources reports changes of the source files below root until ctx ends. It ignores hidden
// directories, installed packages, and the directories in skip, which are absolute paths.
func WatchSources(ctx context.Context, root string, skip ...string) (<-chan string, error) {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, fmt.Errorf("cannot watch the app's files: %w", err)
	}
	addTree(w, root, skip)
	changes := make(chan string, 1)
	go func() {
		defer w.Close()
		var settled <-chan time.Time
		for file := ""; ; {
			select {
			case e := <-w.Events:
				if e.Has(fsnotify.Create) {
					addTree(w, e.Name, skip)
				}
				if e.Op != fsnotify.Chmod && slices.Contains(sourceExtensions, filepath.Ext(e.Name)) {
					file, settled = filepath.Clean(e.Name), time.After(settleTime)
				}
			case <-settled:
				select {
				case changes <- file:
				default:
				}
			case <-w.Errors: // lost events only delay a restart until the next change
			case <-ctx.Done():
				return
			}
		}
	}()
	return changes, nil
}

// addTree watches a directory and its subdirectories, as far as they can be read.
func addTree(w *fsnotify.Watcher, root string, skip []string) {
	watched := len(w.WatchList())
	_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil
		}
		abs, _ := filepath.Abs(path)
		hidden := d.Name() != "." && strings.HasPrefix(d.Name(), ".")
		if hidden || holdsPackages(path) || slices.Contains(skip, abs) || watched == watchedDirsMax || w.Add(path) != nil {
			return fs.SkipDir
		}
		watched++
		return nil
	})
}

// holdsPackages reports whether a directory is node_modules or an environment of Python. Either could use up all watches.
func holdsPackages(dir string) bool {
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	return filepath.Base(dir) == "node_modules" || has("pyvenv.cfg") || has("conda-meta")
}
