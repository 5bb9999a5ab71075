package raftlog

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

func TestSegmentsWithinBytes(t *testing.T) {
	s := Segments{Starts: []uint64{1, 10, 20, 30}, Bytes: 100}
	for bytes, want := range map[uint64]uint64{0: 30, 99: 30, 100: 20, 250: 10, 1000: 1} {
		if got := s.OldestWithin(bytes); got != want {
			t.Errorf("%d bytes reach back to %d, want %d", bytes, got, want)
		}
	}
	for index, want := range map[uint64]uint64{0: 1, 9: 10, 10: 20, 30: 0} {
		if got := s.FirstAfter(index); got != want {
			t.Errorf("the first file after %d begins at %d, want %d", index, got, want)
		}
	}
}

// TestEndSegment: a trimmed entry stays in the file that takes the appends. After EndSegment that file can go, and the log
// opens again before and after the trim. The entry that ends the segment may be one whose sync is deferred.
func TestEndSegment(t *testing.T) {
	for _, deferred := range []bool{false, true} {
		dir, secret := t.TempDir(), []byte("to be erased")
		w := mustWAL(t, dir)
		l, err := NewLog(w, newGuard(t), &Boundary{}, func() bool { return false })
		rig.Must(t, err)
		rig.Must(t, w.StoreLog(&raft.Log{Index: 1, Term: 1, Data: secret}))
		l.EndSegment()
		if deferred {
			sync, err := w.StoreUnsynced([]*raft.Log{testEntry(2)})
			rig.Must(t, err)
			rig.Must(t, sync())
		} else {
			rig.Must(t, w.StoreLog(testEntry(2)))
		}
		rig.Must(t, w.StoreLog(testEntry(3)))
		files, err := l.Segments()
		if err != nil || !slices.Equal(files.Starts, []uint64{1, 3}) {
			t.Fatalf("the files begin at %v (%v)", files.Starts, err)
		}
		copied := mustWAL(t, crash(t, dir))
		rig.Must(t, sameEntry(copied, 2))
		rig.Must(t, copied.Close())

		rig.Must(t, w.DeleteRange(1, 2))
		rig.Must(t, w.Close())
		paths, err := filepath.Glob(filepath.Join(dir, LogDir, "*"))
		rig.Must(t, err)
		for _, path := range paths {
			if content, _ := os.ReadFile(path); bytes.Contains(content, secret) {
				t.Errorf("%s has the trimmed entry", path)
			}
		}
		wholeLog(t, dir, 3, 3)
	}
}
