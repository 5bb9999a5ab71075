package localcluster

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fsnotify/fsnotify"
)

func TestInstalledPackagesAreNotWatched(t *testing.T) {
	root := t.TempDir()
	for _, file := range []string{"app/main.py", "env/conda-meta/history", "node_modules/ws/index.js", "venv/pyvenv.cfg"} {
		path := filepath.Join(root, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	w, err := fsnotify.NewWatcher()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	addTree(w, root, nil)
	if got := slices.Sorted(slices.Values(w.WatchList())); !slices.Equal(got, []string{root, filepath.Join(root, "app")}) {
		t.Errorf("these directories are watched: %v", got)
	}
}
