package raftlog

import (
	"runtime"
	"testing"
	"weak"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

// newGuard returns a guard that must not report anything.
func newGuard(t *testing.T) *Guard {
	return &Guard{Clock: env.OSClock{}, Fail: func(err error) { t.Error(err) }}
}

func TestLogCacheAndTrim(t *testing.T) {
	mem := raft.NewInmemStore()
	l, err := NewLog(mem, newGuard(t), new(Boundary), func() bool { return false })
	rig.Must(t, err)
	const n = 3 * logCacheEntries
	for i := uint64(1); i <= n; i++ {
		if err := l.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, 48<<10)}); err != nil {
			t.Fatal(err)
		}
		if l.cache.bytes > logCacheBytes {
			t.Fatalf("%d bytes are cached", l.cache.bytes)
		}
	}
	check := func(lo, hi uint64) {
		t.Helper()
		for i := uint64(1); i <= n; i++ {
			var e raft.Log
			err := l.GetLog(i, &e)
			if (err == nil) != (i >= lo && i <= hi) || (err == nil && e.Index != i) {
				t.Fatalf("entry %d: %v %v, want %d to %d", i, e.Index, err, lo, hi)
			}
		}
	}
	check(1, n)
	if err := l.DeleteRange(n-9, n); err != nil { // a conflicting tail
		t.Fatal(err)
	}
	check(1, n-10)
	if err := l.DeleteRange(1, 2*trimChunk+5); err != nil { // compaction
		t.Fatal(err)
	}
	check(2*trimChunk+6, n-10)
	if l.cache.bytes < 0 {
		t.Errorf("%d bytes are cached", l.cache.bytes)
	}
}

// monotonicStore takes no gap, as a WALDisk's.
type monotonicStore struct{ *raft.InmemStore }

func (monotonicStore) IsMonotonic() bool { return true }

// TestTrimIsNoRollback: what was in the log at the start is still to be applied when its
// beginning is trimmed.
func TestTrimIsNoRollback(t *testing.T) {
	mem := raft.NewInmemStore()
	for i := uint64(1); i <= 5; i++ {
		rig.Must(t, mem.StoreLog(&raft.Log{Index: i}))
	}
	l, err := NewLog(monotonicStore{mem}, newGuard(t), new(Boundary), func() bool { return false })
	rig.Must(t, err)
	rig.Must(t, l.DeleteRange(1, 2))
	if got := l.LastIndexAtOpen(); got != 5 {
		t.Errorf("%d after a trim, want 5", got)
	}
	rig.Must(t, l.DeleteRange(5, 5))
	if got := l.LastIndexAtOpen(); got != 4 {
		t.Errorf("%d after entry 5 was taken back, want 4", got)
	}
}

// TestLogCacheKeepsEntriesOnly: what raft hands over is part of a larger object,
// which holds what the entry's commands were answered, whole rows among it.
func TestLogCacheKeepsEntriesOnly(t *testing.T) {
	type future struct {
		log      raft.Log
		response []byte
	}
	f := &future{log: raft.Log{Index: 1, Data: []byte("entry")}, response: make([]byte, 1<<10)}
	gone := weak.Make(f)
	var c logCache
	c.put([]*raft.Log{&f.log})
	f = nil
	runtime.GC()
	if gone.Value() != nil {
		t.Error("the entry's answer is kept with it")
	}
	var got raft.Log
	if !c.get(1, &got) || string(got.Data) != "entry" {
		t.Errorf("the entry is missing: %v", got)
	}
}
