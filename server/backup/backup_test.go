package backup

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func TestNewest(t *testing.T) {
	dir := Folder(filepath.Join(t.TempDir(), "new"))
	original, restored, unrelated := strings.Repeat("b", 32), strings.Repeat("b", 16)+strings.Repeat("a", 16), strings.Repeat("c", 32)
	put := func(cluster string, second int64, index uint64) string {
		name := Info{Time: time.Unix(second, 0), ClusterID: cluster, Index: index}.Name()
		if err := dir.Put(t.Context(), name, io.NewSectionReader(strings.NewReader("state"), 0, 5)); err != nil {
			t.Fatal(err)
		}
		return name
	}
	expect := func(want string) {
		t.Helper()
		if got, err := Newest(t.Context(), dir); (err != nil) != (want == "") || err == nil && got.Name() != want {
			t.Errorf("got %s, %v; want %q", got.Name(), err, want)
		}
	}
	expect("")
	put(original, 900, 9) // by a node whose clock was wrong
	expect(put(original, 10, 10))
	expect(put(restored, 20, 5))
	put(unrelated, 30, 1)
	expect("")
}

func TestFailedPutLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	err := Folder(dir).Put(t.Context(), "short", io.MultiReader(strings.NewReader("state"), iotest.ErrReader(io.ErrUnexpectedEOF)))
	if left, _ := os.ReadDir(dir); err == nil || len(left) > 0 {
		t.Errorf("error %v, files %v", err, left)
	}
}
