package database

import (
	"bytes"
	"errors"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// DiskSpace tells a database how much its file system can still take. Each Fits method counts the bytes as written if it
// reports true.
type DiskSpace interface {
	// IsLow reports whether the free space is below the node's reserve.
	IsLow() bool
	// SpareBytes returns the free space above that reserve.
	SpareBytes() uint64
	FitsWriteBack(bytes uint64) bool
	FitsCompaction(bytes uint64) bool
	FitsSnapshot(bytes uint64) bool
}

type ampleSpace struct{}

func (ampleSpace) IsLow() bool                { return false }
func (ampleSpace) SpareBytes() uint64         { return math.MaxUint64 }
func (ampleSpace) FitsWriteBack(uint64) bool  { return true }
func (ampleSpace) FitsCompaction(uint64) bool { return true }
func (ampleSpace) FitsSnapshot(uint64) bool   { return true }

// ErrNoSpace ends a compaction, or refuses a snapshot, that would fill the disk. The database is unchanged.
var ErrNoSpace = errors.New("the disk has no room for it")

// noSpacePause is the time between two attempts to write to a disk without space.
const noSpacePause = time.Second

// pause waits for d. It returns errStopped if the database stops first.
func (db *DB) pause(d time.Duration) error {
	over := make(chan struct{})
	defer db.dir.cfg.Clock.AfterFunc(d, func() { close(over) }).Stop()
	select {
	case <-over:
		return nil
	case <-db.stopped:
		return errStopped
	}
}

// awaitSpaceFor waits until the disk can take a layer. Apply waits meanwhile, as it does for a slow disk.
func (db *DB) awaitSpaceFor(l *layer) error {
	for !db.dir.cfg.DiskSpace.FitsWriteBack(uint64(l.bytes)) {
		if err := db.pause(noSpacePause); err != nil {
			return err
		}
	}
	return nil
}

// compactionFS counts the bytes that pebble's compactions write, and fails a compaction before it fills the disk.
// Pebble then deletes the compaction's output. It also gives new tables and files of values a buffer.
type compactionFS struct {
	vfs.FS
	db *DB
}

func (fs compactionFS) Unwrap() vfs.FS { return fs.FS }

func (fs compactionFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(path, category)
	if err == nil && (File{Name: path}).isImmutable() {
		f = &bufferedFile{File: f, db: fs.db}
	}
	if err == nil && (category == "pebble-compaction" || category == "pebble-blob-file-rewrite") {
		f = compactionFile{f, fs.db}
	}
	return f, err
}

type compactionFile struct {
	vfs.File
	db *DB
}

func (f compactionFile) Write(p []byte) (int, error) {
	if !f.db.dir.cfg.DiskSpace.FitsCompaction(uint64(len(p))) && !mayEndValueFile(p) {
		_ = f.db.pause(noSpacePause) // pebble begins the compaction again at once
		return 0, ErrNoSpace
	}
	f.db.counters.compacted.Add(uint64(len(p)))
	return f.File.Write(p)
}

// valueFileMagic are the last bytes of each file of values.
const valueFileMagic = "\xf0\x9f\xaa\xb3\xf0\x9f\xa6\x80"

// mayEndValueFile reports whether p can be the last write to a file of values. That write is never refused, because
// pebble 2.1.7 cannot give up such a file once it finishes it. The write has at most 4 KiB, which the node's floor covers.
func mayEndValueFile(p []byte) bool {
	return len(p) < len(valueFileMagic) || bytes.HasSuffix(p, []byte(valueFileMagic))
}
