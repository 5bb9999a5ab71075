package raftlog

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// keptEntries are in each kept directory, with term 9 in the stable store.
const keptEntries = 40

// TestKeptDirectories opens directories that earlier versions wrote. Never
// rewrite a file here, only add new ones: BATON_KEEP=name makes them.
func TestKeptDirectories(t *testing.T) {
	for _, c := range []struct {
		file string
		make Disk
	}{{"wal-1", WALDisk{SegmentBytes: testSegment}}} {
		t.Run(c.file, func(t *testing.T) {
			path := filepath.Join("testdata", c.file+".tar.gz")
			if os.Getenv("BATON_KEEP") == c.file {
				keep(t, c.make, path)
			}
			dir := unpack(t, path)
			logs, stable, _, closer, err := WALDisk{}.Open(dir)
			rig.Must(t, err)
			defer func() { rig.Must(t, closer.Close()) }()
			if first, last := span(t, logs); first != 5 || last != keptEntries {
				t.Errorf("it holds %d to %d", first, last)
			}
			for i := uint64(5); i <= keptEntries; i++ {
				rig.Must(t, sameEntry(logs, i))
			}
			if term, err := stable.GetUint64([]byte("CurrentTerm")); term != 9 || err != nil {
				t.Errorf("term %d %v", term, err)
			}
			rig.Must(t, logs.StoreLog(testEntry(keptEntries+1)))
		})
	}
}

func keep(t *testing.T, d Disk, path string) {
	dir := t.TempDir()
	logs, stable, _, closer, err := d.Open(dir)
	rig.Must(t, err)
	rig.Must(t, stable.SetUint64([]byte("CurrentTerm"), 9))
	for i := uint64(1); i <= keptEntries; i++ {
		rig.Must(t, logs.StoreLog(testEntry(i)))
	}
	rig.Must(t, logs.DeleteRange(1, 4))
	rig.Must(t, closer.Close())
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	w := tar.NewWriter(z)
	rig.Must(t, w.AddFS(os.DirFS(dir)))
	rig.Must(t, w.Close())
	rig.Must(t, z.Close())
	rig.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	rig.Must(t, os.WriteFile(path, b.Bytes(), 0o644))
}

func unpack(t *testing.T, path string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	f, err := os.Open(path)
	rig.Must(t, err)
	defer func() { _ = f.Close() }()
	z, err := gzip.NewReader(f)
	rig.Must(t, err)
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		rig.Must(t, err)
		to := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.FileInfo().IsDir() {
			rig.Must(t, os.MkdirAll(to, 0o700))
			continue
		}
		rig.Must(t, os.MkdirAll(filepath.Dir(to), 0o700))
		data, err := io.ReadAll(r)
		rig.Must(t, err)
		rig.Must(t, os.WriteFile(to, data, 0o600))
	}
}
