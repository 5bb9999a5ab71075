package raftlog

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/wire"
)

// Guard watches every write to the disk. A failed write fails the node, because its effect is unknown. A write that hangs
// shows in OldestPendingWriteAge.
type Guard struct {
	// Clock should leave out the pauses of the process, which are no fault of the disk.
	Clock env.Stopwatch
	// Fail is called with the reason when a write fails.
	Fail func(error)
	// Dir is the directory whose free space is reported after a failed write.
	Dir string

	fsync    histogram.Shared[time.Duration]
	lastSync atomic.Int64 // a time.Duration
	writes   pendingWrites
	// broken is set after a write failed. A later write could succeed without
	// being durable, because the kernel discards pages that it could not sync.
	broken atomic.Bool
}

// runSyncedWrite runs one synced write under watch, and records its latency.
func (g *Guard) runSyncedWrite(what string, fn func() error) error {
	start := g.Clock.Now()
	err := g.runWatched(what, fn)
	if err == nil {
		took := g.Clock.Now() - start
		g.fsync.Record(took)
		g.lastSync.Store(int64(took))
	}
	return err
}

// runWatched runs one disk call, and calls Fail if it fails or panics.
func (g *Guard) runWatched(what string, fn func() error) (err error) {
	if g.broken.Load() {
		return wire.Errorf(wire.Code_INTERNAL, "the disk has failed a write before: this node stops")
	}
	defer g.writes.end(g.writes.begin(g.Clock.Now()))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in %s: %v\n%s", what, p, debug.Stack())
		}
		if errors.Is(err, errRemoved) {
			g.broken.Store(true)
			g.Fail(wire.Errorf(wire.Code_INTERNAL, "%v: this node stops, because what it acknowledges is on no disk", err))
		} else if err != nil {
			g.broken.Store(true)
			g.Fail(
				wire.Errorf(
					wire.Code_INTERNAL,
					"the disk failed a write (%s): %v; this node stops: check the disk%s",
					what,
					err,
					g.freeSpaceHint(),
				),
			)
		}
	}()
	return fn()
}

// freeSpaceHint returns a suffix for an error message with the disk's free
// space, because the log's own error may not reveal a full disk.
func (g *Guard) freeSpaceHint() string {
	free, err := FreeBytes(g.Dir)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(", which has %d MB free", free/1e6)
}

// OldestPendingWriteAge returns how long the oldest pending write has lasted, or 0 if there
// is none.
func (g *Guard) OldestPendingWriteAge() time.Duration { return g.writes.oldestAge(g.Clock.Now()) }

// LastSyncTime returns how long the latest synced write took.
func (g *Guard) LastSyncTime() time.Duration { return time.Duration(g.lastSync.Load()) }

// SyncTimes returns the latency distribution of all synced writes.
func (g *Guard) SyncTimes() histogram.Durations { return g.fsync.Load() }

// runRead runs one read of the log. An error fails the node, because raft would retry forever. Two errors do not:
// that an entry is missing, and that the log is closed. A late request may read the closed log while the node stops.
func (g *Guard) runRead(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in read: %v\n%s", p, debug.Stack())
		}
		if err != nil && !errors.Is(err, raft.ErrLogNotFound) && !errors.Is(err, wal.ErrClosed) {
			g.Fail(DamagedFileError(g.Dir, fmt.Errorf("the raft log cannot be read: %w", err)))
		}
	}()
	return fn()
}

// pendingWrites tracks the writes in progress.
type pendingWrites struct {
	mu   sync.Mutex
	open map[uint64]time.Duration // start time by write number
	last uint64
}

func (w *pendingWrites) begin(now time.Duration) (number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[uint64]time.Duration{}
	}
	w.last++
	w.open[w.last] = now
	return w.last
}

func (w *pendingWrites) end(number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.open, number)
}

// oldestAge returns how long the oldest pending write has lasted, or 0 if there
// is none.
func (w *pendingWrites) oldestAge(now time.Duration) (d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, since := range w.open {
		d = max(d, now-since)
	}
	return d
}
