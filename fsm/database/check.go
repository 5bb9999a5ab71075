package database

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// startCheckBytes bounds the files with rows that a start reads, so that it does not take longer with more data.
	startCheckBytes = 32 << 20
	// readBytes is how much of a file is read at once.
	readBytes = 256 << 10
)

// FileError says that a file is missing, unreadable, or not as it was written.
type FileError struct {
	Path string
	Err  error
}

func (e *FileError) Error() string { return fmt.Sprintf("%s: %v", e.Path, e.Err) }
func (e *FileError) Unwrap() error { return e.Err }

// checkedFile reads a file, and fails instead of returning its last bytes if it is not as it was written.
type checkedFile struct {
	file vfs.File
	path string
	want File
	sum  *xxhash.Digest
	left int64
}

// openChecked returns a *FileError unless the file has the right size.
func (d *Dir) openChecked(path string, want File) (*checkedFile, error) {
	info, err := d.fs.Stat(path)
	if err == nil && info.Size() != want.Bytes {
		err = fmt.Errorf("it has %d bytes instead of %d", info.Size(), want.Bytes)
	}
	f := &checkedFile{path: path, want: want, sum: xxhash.New(), left: want.Bytes}
	if err == nil {
		f.file, err = d.fs.Open(path)
	}
	if err != nil {
		return nil, &FileError{path, err}
	}
	return f, nil
}

func (f *checkedFile) Read(p []byte) (int, error) {
	if f.left == 0 {
		return 0, io.EOF
	}
	n, err := io.ReadFull(f.file, p[:min(int64(len(p)), f.left)])
	_, _ = f.sum.Write(p[:n])
	if f.left -= int64(n); err == nil && f.left == 0 && f.sum.Sum64() != f.want.Sum {
		err = fmt.Errorf("its checksum is %016x instead of %016x", f.sum.Sum64(), f.want.Sum)
	}
	if err != nil {
		return 0, &FileError{f.path, err}
	}
	return n, nil
}

// Pace is called with the bytes that a check has read since the last call. It may wait. An error ends the check.
type Pace func(bytes int) error

// checkFile checks a file's size and, unless pace is nil, its content.
func (d *Dir) checkFile(path string, want File, pace Pace) error {
	f, err := d.openChecked(path, want)
	if err != nil {
		return err
	}
	defer f.file.Close()
	for buf := make([]byte, min(want.Bytes, readBytes)); pace != nil && f.left > 0 && err == nil; {
		var n int
		if n, err = f.Read(buf); err == nil {
			err = pace(n)
		}
	}
	return err
}

// Unpaced is a Pace that never waits.
func Unpaced(int) error { return nil }

// CheckAtStart checks the size of each file of a checkpoint, and the content of pebble's metadata and of the newest
// files with rows. It checks the content of all files after RequireFullCheck, or if all is set. It returns a *FileError.
func (d *Dir) CheckAtStart(c *Checkpoint, all bool) error {
	if _, err := d.fs.Stat(d.path(fullCheckFile)); err == nil {
		all = true
	}
	spare := int64(startCheckBytes)
	for _, f := range slices.Backward(c.Files) {
		var pace Pace
		if all || !f.isImmutable() || f.Bytes <= spare {
			pace, spare = Unpaced, spare-f.Bytes
		}
		if err := d.checkFile(d.path(c.Name, f.Name), f, pace); err != nil {
			return err
		}
	}
	return nil
}

// CheckFiles reads all complete files of the databases and checkpoints in the Dir of db. It returns the first
// *FileError among the files of db, or else among the others, or the error of pace. inUse is set in the first case.
func (db *DB) CheckFiles(pace Pace) (inUse bool, err error) {
	d := db.dir
	files, own := d.fs.all(), d.path(db.newest.Load().name)
	rank := func(path string) int {
		if d.fs.PathDir(path) == own {
			return 0
		}
		return 1
	}
	checked := map[File]os.FileInfo{}
	for _, path := range slices.SortedFunc(maps.Keys(files), func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) }) {
		f := files[path]
		info, _ := os.Stat(path) // nil if the file system is not the operating system's
		if os.SameFile(info, checked[f]) {
			continue
		}
		checked[f] = info
		err := d.checkFile(path, f, pace)
		if _, isFileError := err.(*FileError); err != nil && !isFileError {
			return false, err
		}
		if _, kept := d.fs.lookup(path); err != nil && kept {
			return rank(path) == 0, err
		}
	}
	return false, nil
}
