package operator

import (
	"context"
	"errors"
	"io"
	"testing"
)

// TestBackupLeavesRoom: a node stops when its log has no room, so a backup must not take it.
func TestBackupLeavesRoom(t *testing.T) {
	part := make([]byte, 1<<20)
	for _, c := range []struct {
		free, size uint64 // MiB
		fits       bool
	}{
		{1000, 400, true}, {1000, 600, false}, {200, 50, true}, {200, 100, false}, {5, 4, true},
	} {
		var w *backupWriter
		w = &backupWriter{ctx: context.Background(), file: io.Discard, free: func() (uint64, error) { return c.free<<20 - w.size, nil }}
		var err error
		for w.size < c.size<<20 && err == nil {
			_, err = w.Write(part)
		}
		if errors.Is(err, errNoRoom) == c.fits {
			t.Errorf("%d MiB where %d are free: %v", c.size, c.free, err)
		}
	}
}
