package database

import (
	"maps"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// File describes a complete file.
type File struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	Sum   uint64 `json:"sum"` // xxHash64 of the content
}

// isImmutable reports whether the file holds rows. Pebble never changes such a file.
func (f File) isImmutable() bool {
	return strings.HasSuffix(f.Name, ".sst") || strings.HasSuffix(f.Name, ".blob")
}

// summingFS computes the checksum of each file while it is written. Pebble checks a block only when it reads that
// block; with these sums a file is checked as a whole, at the speed of the disk, and while it is sent.
type summingFS struct {
	vfs.FS
	mu    sync.Mutex
	files map[string]File // by path; only those that have been closed
}

func newSummingFS(fs vfs.FS) *summingFS { return &summingFS{FS: fs, files: map[string]File{}} }

func (s *summingFS) record(path string, f File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[path] = f
}

func (s *summingFS) lookup(path string) (File, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.files[path]
	return f, ok
}

func (s *summingFS) all() map[string]File {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.files)
}

// sizes returns the bytes of the complete files in dir, and of those in other directories that dir does not share.
func (s *summingFS) sizes(dir string) (own, others uint64) {
	inDir := map[File]bool{}
	for path, f := range s.all() {
		inDir[f] = inDir[f] || s.PathDir(path) == dir
	}
	for f, isOwn := range inDir {
		if isOwn {
			own += uint64(f.Bytes)
		} else {
			others += uint64(f.Bytes)
		}
	}
	return own, others
}

func (s *summingFS) Unwrap() vfs.FS { return s.FS }

func (s *summingFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(path, category)
	if err != nil {
		return nil, err
	}
	return &summingFile{File: f, fs: s, path: path, sum: xxhash.New()}, nil
}

func (s *summingFS) Link(from, to string) error {
	err := s.FS.Link(from, to)
	if f, ok := s.lookup(from); ok && err == nil {
		s.record(to, f)
	}
	return err
}

func (s *summingFS) Rename(from, to string) error {
	s.forget(from) // pebble renames only its options, which a checkpoint writes anew
	return s.FS.Rename(from, to)
}

func (s *summingFS) Remove(path string) error {
	s.forget(path)
	return s.FS.Remove(path)
}

func (s *summingFS) forget(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.files, path)
}

// RemoveAll removes a file, or a directory without subdirectories.
func (s *summingFS) RemoveAll(dir string) error {
	s.mu.Lock()
	maps.DeleteFunc(s.files, func(path string, _ File) bool { return s.PathDir(path) == dir })
	s.mu.Unlock()
	return s.FS.RemoveAll(dir)
}

// summingFile is a new file. Pebble writes each from its beginning to its end.
type summingFile struct {
	vfs.File
	fs    *summingFS
	path  string
	sum   *xxhash.Digest
	bytes int64
}

func (f *summingFile) Write(p []byte) (int, error) {
	_, _ = f.sum.Write(p) // first, because a vfs.File may change p
	f.bytes += int64(len(p))
	return f.File.Write(p)
}

func (f *summingFile) Close() error {
	f.fs.record(f.path, File{f.fs.PathBase(f.path), f.bytes, f.sum.Sum64()})
	return f.File.Close()
}
