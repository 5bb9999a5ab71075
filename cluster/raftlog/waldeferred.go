package raftlog

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
)

var _ UnsyncedStore = (*walLog)(nil)

// StoreUnsynced implements UnsyncedStore. The library always syncs an append,
// so deferredFiles intercepts that sync.
func (l *walLog) StoreUnsynced(logs []*raft.Log) (sync func() error, err error) {
	l.files.setDeferNext(true)
	defer l.files.setDeferNext(false)
	if err := l.appendRecords(logs); err != nil {
		return nil, err
	}
	last := logs[len(logs)-1].Index
	return func() error {
		if err := l.files.runDeferredSync(); err != nil {
			return err
		}
		return l.recordSynced(last)
	}, nil
}

// deferredFiles is a VFS that can defer a sync until later. It also removes
// files in the background.
type deferredFiles struct {
	types.VFS
	segmentBytes int64
	// markDue is set by a write that begins or lengthens a segment.
	markDue atomic.Bool
	// sealNext is set by Log.EndSegment.
	sealNext atomic.Bool
	newest   atomic.Pointer[string] // the name of the segment that was last opened for writing

	mu        sync.Mutex
	deferNext bool // defer the next sync
	deferred  *deferredSync
	unused    []string // files that are to be removed
	removals  sync.WaitGroup
}

type deferredSync struct {
	file  types.WritableFile
	begun bool
	done  chan struct{}
	err   error // result of the sync; valid once done is closed
}

func (d *deferredFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := d.VFS.Create(dir, name, size)
	if err != nil {
		if !errors.Is(err, os.ErrExist) {
			_ = d.VFS.Delete(dir, name) // the library leaves the file behind if the disk is full
		}
		return nil, err
	}
	d.newest.Store(&name)
	return deferredFile{f, d}, nil
}

// Delete removes a file in the background, because appends wait while the
// library deletes segments, and each removal takes milliseconds. The next start
// removes files that a crash left behind.
func (d *deferredFiles) Delete(dir, name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unused = append(d.unused, name); len(d.unused) == 1 {
		d.removals.Go(func() { d.removeUnused(dir) })
	}
	return nil
}

func (d *deferredFiles) removeUnused(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.unused) > 0 {
		name := d.unused[0]
		d.mu.Unlock()
		_ = d.VFS.Delete(dir, name)
		d.mu.Lock()
		d.unused = d.unused[1:]
	}
}

func (d *deferredFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := d.VFS.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	d.newest.Store(&name)
	return deferredFile{f, d}, nil
}

// setDeferNext sets whether the next sync is deferred.
func (d *deferredFiles) setDeferNext(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.deferNext = on
}

// runDeferredSync runs the deferred sync, if any, and waits for it. It may be called
// concurrently and repeatedly.
func (d *deferredFiles) runDeferredSync() error {
	d.mu.Lock()
	s := d.deferred
	mine := s != nil && !s.begun
	if mine {
		s.begun = true
	}
	d.mu.Unlock()
	switch {
	case s == nil:
		return nil
	case mine:
		defer close(s.done)
		s.err = s.file.Sync()
	default:
		<-s.done
	}
	return s.err
}

type deferredFile struct {
	types.WritableFile
	files *deferredFiles
}

func (f deferredFile) WriteAt(b []byte, at int64) (int, error) {
	if at == 0 || at+int64(len(b)) > f.files.segmentBytes {
		f.files.markDue.Store(true)
	}
	return f.WritableFile.WriteAt(b, at)
}

func (f deferredFile) Sync() error {
	if f.files.tryDefer(f.WritableFile) {
		return nil
	}
	return f.WritableFile.Sync()
}

// tryDefer defers the sync of f if that was requested, and reports whether it
// did.
func (d *deferredFiles) tryDefer(f types.WritableFile) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.deferNext {
		return false
	}
	d.deferNext, d.deferred = false, &deferredSync{file: f, done: make(chan struct{}), err: errUnsynced} // err stays set if Sync panics
	return true
}
