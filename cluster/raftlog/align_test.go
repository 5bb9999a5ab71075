package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// filledWAL returns the log in dir, with the entries 1 to last appended.
func filledWAL(t *testing.T, dir string, last uint64) *walLog {
	l := mustWAL(t, dir)
	t.Cleanup(func() { rig.Must(t, l.Close()) })
	for i := uint64(1); i <= last; i++ {
		rig.Must(t, l.StoreLog(testEntry(i)))
	}
	return l
}

func endOf(index uint64) Position { return Position{Index: index, Term: testEntry(index).Term} }

func TestAlignLog(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot    Position
		first, last uint64 // of the log afterwards; it had 5 to 25
	}{
		"the log continues the snapshot":  {endOf(4), 5, 25},
		"the same term within the log":    {endOf(15), 5, 25},
		"the same term at the end":        {endOf(25), 5, 25},
		"the log ends earlier":            {endOf(26), 0, 0},
		"a later term within the log":     {Position{15, 7}, 0, 0},
		"an earlier term within the log":  {Position{15, 1}, 0, 0},
		"another term at the first entry": {Position{5, 7}, 0, 0},
		"another term at the end":         {Position{25, 7}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			l := filledWAL(t, t.TempDir(), 25)
			rig.Must(t, l.DeleteRange(1, 4))
			rig.Must(t, AlignLog(l, c.snapshot))
			if first, last := span(t, l); first != c.first || last != c.last {
				t.Fatalf("the log has %d to %d, want %d to %d", first, last, c.first, c.last)
			}
			next := max(c.last, c.snapshot.Index) + 1
			rig.Must(t, l.StoreLog(testEntry(next)))
			rig.Must(t, sameEntry(l, next))
		})
	}
}

func TestTrimBeforeSnapshotSparesNothing(t *testing.T) {
	l, applied := logUpTo(t, monotonicStore{raft.NewInmemStore()}, 12)
	l.boundary.SetWritten(Position{Index: 10, Term: 1})
	*applied = 10
	l.KeepFrom(3)
	rig.Must(t, l.TrimBeforeSnapshot())
	wantMissing(t, l, 9)
	wantTerm(t, l, 11, 1)
}

// A snapshot covers the mark. Then the node acknowledges an entry, crashes, and loses the segment of both.
func TestLostSegmentBehindASnapshot(t *testing.T) {
	for name, discard := range map[string]bool{"the segment is lost": false, "Raft has discarded the log": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			logs, _, snaps, closer, err := WALDisk{SegmentBytes: testSegment}.Open(dir)
			rig.Must(t, err)
			defer func() { rig.Must(t, closer.Close()) }()
			rig.Must(t, logs.StoreLogs([]*raft.Log{testEntry(1), testEntry(2), testEntry(3)}))
			sink, err := CreateSnapshot(snaps, &raft.SnapshotMeta{Version: 1, Index: 3, Term: 1})
			rig.Must(t, err)
			rig.Must(t, sink.Close())
			rig.Must(t, logs.DeleteRange(1, 1))
			rig.Must(t, logs.StoreLog(testEntry(4)))
			if discard {
				rig.Must(t, Clear(logs))
				logs.(*walLog).files.removals.Wait()
			}
			crashed := filepath.Join(t.TempDir(), "crashed")
			rig.Must(t, os.CopyFS(crashed, os.DirFS(dir)))
			if !discard {
				segments, _ := filepath.Glob(filepath.Join(crashed, LogDir, segmentPattern))
				rig.Must(t, os.WriteFile(segments[0], make([]byte, testSegment), 0o600))
			}
			l, err := openWAL(crashed)
			if err == nil {
				rig.Must(t, l.Close())
			}
			if discard && err != nil || !discard && !errors.Is(err, ErrDamaged) {
				t.Errorf("the start ends with %v", err)
			}
		})
	}
}
