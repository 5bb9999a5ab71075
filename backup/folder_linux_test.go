package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// A named pipe without a writer blocks in open(2), as a file on a dead network file system does.
func TestOpenLeavesAHangingFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, _, err := Folder(filepath.Dir(path)).Open(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	if writer, err := os.OpenFile(path, os.O_RDWR, 0); err == nil { // it releases the call
		_ = writer.Close()
	}
}
