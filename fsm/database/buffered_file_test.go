package database

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// onValueWrites returns a file system in memory that calls write before each write to a file of values.
func onValueWrites(write func() error) vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".blob") {
			return write()
		}
		return nil
	}))
}

func TestFilesGetLargeWrites(t *testing.T) {
	var writes atomic.Int64
	d := openDir(t, Config{FS: onValueWrites(func() error {
		writes.Add(1)
		return nil
	})})
	db := open(t, d, nil)
	fill(db, rand.New(rand.NewPCG(1, 1)), 1000, 4000)
	c := must(db.Checkpoint().Wait())
	if err := d.CheckAtStart(c, true); err != nil {
		t.Error(err)
	}
	if n := writes.Load(); n == 0 || n > 2*c.Bytes()/writeBufferBytes {
		t.Errorf("%d bytes took %d writes", c.Bytes(), n)
	}
}

// Whichever write finds the disk full, its error is reported, and no checkpoint has the file.
func TestFullDiskFailsABufferedFile(t *testing.T) {
	const values, valueBytes, writes = 10, 4000, 5 // the file gets 4, 4, 8 and 16 KiB, and then its end
	for fitting := range int64(writes) {
		var written atomic.Int64
		fs := onValueWrites(func() error {
			if written.Add(1) > fitting {
				return syscall.ENOSPC
			}
			return nil
		})
		failed, aborted := make(chan error, 1), make(chan error, 1)
		d := must(OpenDir(Config{Path: "state", FS: fs, OnFailure: func(err error) { failed <- err }, Abort: func(err error) {
			aborted <- err
			select {}
		}}))
		db := must(Open(d, nil))
		fill(db, rand.New(rand.NewPCG(1, 1)), values, valueBytes)
		pending := db.Checkpoint()
		var err error
		select {
		case err = <-aborted: // the database cannot be closed, as the process would have ended
			db.stop()
		case err = <-failed:
			db.Close()
			d.Close()
		}
		if _, checkpointErr := pending.Wait(); !errors.Is(err, syscall.ENOSPC) || checkpointErr == nil {
			t.Errorf("after %d writes, the failure is %v, and that of the checkpoint %v", fitting, err, checkpointErr)
		}
	}
}
