package database

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// readerCountingFS counts the files that are open for reading.
type readerCountingFS struct {
	vfs.FS
	readers *atomic.Int64
}

func (fs readerCountingFS) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(path, options...)
	if err != nil {
		return nil, err
	}
	fs.readers.Add(1)
	return countedReader{f, fs.readers}, nil
}

type countedReader struct {
	vfs.File
	readers *atomic.Int64
}

func (f countedReader) Close() error {
	f.readers.Add(-1)
	return f.File.Close()
}

// TestOpenFilesAreBounded reads from more files than docs/reference/limits.md lets a database keep open.
func TestOpenFilesAreBounded(t *testing.T) {
	for name, test := range map[string]struct {
		fileLimit   int
		least, most int64
	}{
		"four for each MiB of the cache": {1024, 64, 128},
		"a sixteenth of the limit":       {4096, 129, 256},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if n := readManyFiles(t, test.fileLimit); n < test.least || n > test.most {
					t.Errorf("%d files are open, want %d to %d", n, test.least, test.most)
				}
			})
		})
	}
}

// readManyFiles writes rows that get two files each, and reads them. It returns how many files are then open.
func readManyFiles(t *testing.T, fileLimit int) int64 {
	const rows = 150
	fs, rng := readerCountingFS{vfs.NewMem(), new(atomic.Int64)}, rand.New(rand.NewPCG(1, 1))
	d := openDir(t, Config{FS: fs, FileLimit: fileLimit})
	s := snapshotter{db: must(Open(d, nil))}
	for i := range rows {
		s.db.Insert(numbered(i), noise(rng, 2*separatedBytesMin))
		s.take()
	}
	s.db.Close()
	db := open(t, d, s.newest)
	for i := range rows {
		if _, ok := db.Get(numbered(i)); !ok {
			t.Fatalf("row %d is missing", i)
		}
	}
	synctest.Wait() // pebble closes files in the background
	return fs.readers.Load()
}
