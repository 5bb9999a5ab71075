package database

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Sender reads the files of a checkpoint, one after the other. Its errors are *FileError.
type Sender struct {
	dir        *Dir
	checkpoint *Checkpoint
	next       int // index of the next file
	file       *checkedFile
}

// NewSender returns a sender of a checkpoint that the caller holds until the sender is closed.
func (d *Dir) NewSender(c *Checkpoint) *Sender { return &Sender{dir: d, checkpoint: c} }

func (s *Sender) Read(p []byte) (n int, err error) {
	for s.file == nil || s.file.left == 0 {
		s.Close()
		if s.next == len(s.checkpoint.Files) {
			return 0, io.EOF
		}
		f := s.checkpoint.Files[s.next]
		if s.file, err = s.dir.openChecked(s.dir.path(s.checkpoint.Name, f.Name), f); err != nil {
			return 0, err
		}
		s.next++
	}
	return s.file.Read(p)
}

// Close closes the file that is being read.
func (s *Sender) Close() {
	if s.file != nil {
		_ = s.file.file.Close() // it was only read
		s.file = nil
	}
}

// Receiver writes what a Sender has read to a new checkpoint. After an error it can only be closed.
type Receiver struct {
	dir        *Dir
	checkpoint *Checkpoint
	next       int // index of the next file
	file       vfs.File
	left       int64 // of that file
}

// NewReceiver returns a receiver for another node's checkpoint. The caller closes it. It returns ErrNoSpace if the files
// would fill the disk.
func (d *Dir) NewReceiver(from *Checkpoint) (*Receiver, error) {
	for _, f := range from.Files {
		if f.Name == "" || f.Name[0] == '.' || strings.ContainsAny(f.Name, `/\`) || f.Bytes < 0 {
			return nil, fmt.Errorf("a checkpoint cannot have a file %q of %d bytes", f.Name, f.Bytes)
		}
	}
	if !d.cfg.DiskSpace.FitsSnapshot(uint64(from.Bytes())) {
		return nil, fmt.Errorf("a snapshot of %d MB: %w", from.Bytes()/1e6, ErrNoSpace)
	}
	r := &Receiver{dir: d, checkpoint: &Checkpoint{Name: d.newName("checkpoint"), Files: from.Files, Erased: from.Erased}}
	d.setErased(r.checkpoint.Name, from.Erased)
	if err := d.copyFiles(nil, r.checkpoint.Name); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *Receiver) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if err := r.advance(); err != nil {
			return written, err
		}
		if r.file == nil {
			return written, errors.New("bytes follow the checkpoint's last file")
		}
		n, err := r.file.Write(p[written:][:min(int64(len(p)-written), r.left)])
		written, r.left = written+n, r.left-int64(n)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// advance completes and begins files until one lacks bytes, or none is left.
func (r *Receiver) advance() error {
	for r.left == 0 {
		if err := r.completeFile(); err != nil || r.next == len(r.checkpoint.Files) {
			return err
		}
		want := r.checkpoint.Files[r.next]
		f, err := r.dir.fs.Create(r.dir.path(r.checkpoint.Name, want.Name), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		// One large sync at the end would delay the syncs of the log.
		r.file, r.left = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 1 << 20}), want.Bytes
		r.next++
	}
	return nil
}

func (r *Receiver) completeFile() error {
	if r.file == nil {
		return nil
	}
	err, want := errors.Join(r.file.Sync(), r.file.Close()), r.checkpoint.Files[r.next-1]
	r.file = nil
	if got, _ := r.dir.fs.lookup(r.dir.path(r.checkpoint.Name, want.Name)); err == nil && got != want {
		err = fmt.Errorf("the file %s has arrived with a wrong checksum", want.Name)
	}
	return err
}

// Finish returns the checkpoint, verified and durable.
func (r *Receiver) Finish() (*Checkpoint, error) {
	if err := r.advance(); err != nil {
		return nil, err
	}
	if r.file != nil {
		return nil, fmt.Errorf("the file %s has not arrived whole", r.checkpoint.Files[r.next-1].Name)
	}
	return r.checkpoint, errors.Join(r.dir.syncDir(r.dir.path(r.checkpoint.Name)), r.dir.syncDir(r.dir.cfg.Path))
}

// Close deletes what has arrived, unless the checkpoint is held.
func (r *Receiver) Close() {
	if r.file != nil {
		_ = r.file.Close()
	}
	r.dir.Release(r.checkpoint)
}
