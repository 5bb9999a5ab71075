package backup

import (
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
