package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"
)

func TestFailedPutLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	err := Folder(dir).Put(t.Context(), "short", io.MultiReader(strings.NewReader("state"), iotest.ErrReader(io.ErrUnexpectedEOF)))
	if left, _ := os.ReadDir(dir); err == nil || len(left) > 0 {
		t.Errorf("error %v, files %v", err, left)
	}
}

func TestFolderRemovesNothingAfterItsContextHasEnded(t *testing.T) {
	folder := Folder(t.TempDir())
	if err := folder.Put(t.Context(), "a", strings.NewReader("content")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := folder.Remove(ctx, "a"); !errors.Is(err, context.Canceled) {
		t.Errorf("Remove: %v", err)
	}
	if files, err := folder.List(t.Context(), ""); len(files) != 1 || err != nil {
		t.Errorf("the folder has %v, %v", files, err)
	}
}
