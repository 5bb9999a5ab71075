package fsm

import (
	"testing"
	"time"
)

// Otherwise many readers would cause a snapshot, and so a compaction, every few seconds.
func TestBacklogOmitsTheWaitForReaders(t *testing.T) {
	f := New(nil)
	var now time.Duration
	f.now = func() time.Duration {
		if f.mu.TryRLock() {
			f.mu.RUnlock()
			t.Error("the work is timed while readers are admitted")
		}
		now += time.Millisecond
		return now
	}
	apply(t, f, 1, initCommands()...)
	if got := f.Backlog().Work; got != time.Millisecond {
		t.Errorf("the work is %v, want 1ms", got)
	}
}
