package database

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// writeBufferBytes is the size of a write to a large table or file of values. Pebble's own writes have 4 KiB.
const writeBufferBytes = 256 << 10

// bufferedFile is a new table or file of values, whose writes it gathers. Pebble syncs and closes such a file before it reads it.
//
// The buffer holds no more than the file has already. So a small file takes little memory, and a full disk fails the first write.
type bufferedFile struct {
	vfs.File
	db      *DB
	buffer  []byte
	written int
	err     error // of the first write that has failed
	mayEnd  bool  // the result of mayEndValueFile for the last write
}

func (f *bufferedFile) Write(p []byte) (int, error) {
	f.buffer = append(f.buffer, p...)
	f.mayEnd = mayEndValueFile(p)
	if len(f.buffer) >= min(f.written, writeBufferBytes) && !f.mayEnd {
		if err := f.flush(); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (f *bufferedFile) flush() error {
	if f.err == nil && len(f.buffer) > 0 {
		_, f.err = f.File.Write(f.buffer)
	}
	f.written += len(f.buffer)
	f.buffer = f.buffer[:0]
	return f.err
}

// flushAndSync ends the process if the end of a file of values cannot be written. Pebble 2.1.7 would dereference nil, and so
// hide the error.
func (f *bufferedFile) flushAndSync(sync func() error) error {
	err := f.flush()
	if err == nil {
		err = sync()
	}
	if err != nil && f.mayEnd {
		f.db.abort(err)
	}
	return err
}

func (f *bufferedFile) Sync() error     { return f.flushAndSync(f.File.Sync) }
func (f *bufferedFile) SyncData() error { return f.flushAndSync(f.File.SyncData) }

func (f *bufferedFile) SyncTo(length int64) (fullSync bool, err error) {
	err = f.flushAndSync(func() error {
		fullSync, err = f.File.SyncTo(length)
		return err
	})
	return fullSync, err
}

func (f *bufferedFile) Close() error { return errors.Join(f.flush(), f.File.Close()) }
