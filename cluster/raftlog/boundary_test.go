package raftlog

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// logUpTo returns a log with the entries 1 to last, of term 1, and raft's applied index.
func logUpTo(t *testing.T, store raft.LogStore, last uint64) (*Log, *uint64) {
	applied := new(uint64)
	l, err := NewLog(store, newGuard(t), &Boundary{Applied: func() uint64 { return *applied }}, func() bool { return false })
	rig.Must(t, err)
	for i := uint64(1); i <= last; i++ {
		rig.Must(t, l.StoreLog(&raft.Log{Index: i, Term: 1}))
	}
	return l, applied
}

func wantTerm(t *testing.T, l *Log, index, term uint64) {
	t.Helper()
	var e raft.Log
	if err := l.GetLog(index, &e); err != nil || e.Index != index || e.Term != term {
		t.Errorf("entry %d: index %d, term %d, error %v; want term %d", index, e.Index, e.Term, err, term)
	}
}

func wantMissing(t *testing.T, l *Log, index uint64) {
	t.Helper()
	if err := l.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("entry %d: error %v, want that it is not found", index, err)
	}
}

func TestLogAnswersForTheSnapshot(t *testing.T) {
	l, applied := logUpTo(t, monotonicStore{raft.NewInmemStore()}, 3)
	l.boundary.SetWritten(Position{Index: 10, Term: 2})
	wantMissing(t, l, 10) // the snapshot is not restored yet
	*applied = 10
	rig.Must(t, l.DeleteRange(1, 3))
	rig.Must(t, l.StoreLog(&raft.Log{Index: 11, Term: 3}))
	wantMissing(t, l, 9)
	wantTerm(t, l, 10, 2)
	wantTerm(t, l, 11, 3)
	wantMissing(t, l, 12)
}

// A leader that has the entry before the snapshot's last would send a placeholder to a follower.
func TestPlaceholderNeverFollowsAnEntry(t *testing.T) {
	l, applied := logUpTo(t, raft.NewInmemStore(), 9)
	l.boundary.SetWritten(Position{Index: 10, Term: 2})
	*applied = 10
	wantMissing(t, l, 10)
}

func TestDiscardedEntriesMatchNoTerm(t *testing.T) {
	l, applied := logUpTo(t, monotonicStore{raft.NewInmemStore()}, 12)
	l.boundary.SetWritten(Position{Index: 10, Term: 2})
	*applied = 10
	rig.Must(t, l.DeleteRange(1, 12))
	wantTerm(t, l, 12, 0)
	wantMissing(t, l, 13)
	rig.Must(t, l.StoreLog(&raft.Log{Index: 11, Term: 2}))
	wantMissing(t, l, 12)
}

// A snapshot that is taken directly after one was installed trims the empty log.
func TestDiscardedEntriesOutlastATrim(t *testing.T) {
	l, applied := logUpTo(t, filledWAL(t, t.TempDir(), 0), 12)
	l.boundary.SetWritten(Position{Index: 10, Term: 2})
	*applied = 10
	rig.Must(t, l.DeleteRange(1, 12))
	rig.Must(t, l.DeleteRange(0, 10))
	wantTerm(t, l, 11, 0)
	for _, index := range []uint64{10, 11} {
		if err := l.GetStoredLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("the placeholder at %d counts as stored: %v", index, err)
		}
	}
}
