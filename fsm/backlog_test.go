package fsm

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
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
	f.threadUsage = func() env.ThreadUsage { return env.ThreadUsage{Processor: 2 * now} }
	apply(t, f, 1, initCommands()...)
	if got := f.Backlog().Work; got != time.Millisecond {
		t.Errorf("the work is %v, want 1ms", got)
	}
}

// A node that waits for a processor would otherwise take more snapshots, which need the processor too.
func TestBacklogOmitsTheWaitForAProcessor(t *testing.T) {
	const elapsed, processor = 10 * time.Millisecond, time.Millisecond
	for diskBlocks, want := range map[int64]time.Duration{0: processor, 8: elapsed} {
		f := New(nil)
		var now time.Duration
		var usage env.ThreadUsage
		f.now = func() time.Duration {
			now += elapsed
			return now
		}
		f.threadUsage = func() env.ThreadUsage {
			usage.Processor += processor
			usage.DiskBlocks += diskBlocks
			return usage
		}
		apply(t, f, 1, initCommands()...)
		if got := f.Backlog().Work; got != want {
			t.Errorf("with %d blocks from the disk, the work is %v, want %v", diskBlocks, got, want)
		}
	}
}
