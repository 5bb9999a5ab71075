package fsm

import (
	"runtime"
	"sync"
	"time"
)

// entryCost is the fixed cost of storing and replaying an entry, expressed as extra
// bytes.
const entryCost = 256

// Backlog is how much log a restart would apply on top of the newest snapshot.
type Backlog struct {
	Entries uint64
	Bytes   uint64 // size of the entries, plus entryCost for each
	// Work is how long the entries took to apply; see FSM.measureWork. A small entry may take long, as one that changes a large set does.
	Work time.Duration
	// Snapshot is the size of that snapshot's checkpoint in bytes, 0 without one.
	Snapshot uint64
}

// backlog tracks the Backlog. The zero value describes an empty log.
type backlog struct {
	mu      sync.Mutex
	applied Backlog // total since the process started
	covered Backlog // the part of applied that the newest snapshot covers
}

func (b *backlog) addEntry(bytes int, work time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.applied.Entries++
	b.applied.Work += work
	b.applied.Bytes += uint64(bytes) + entryCost
}

func (b *backlog) total() Backlog {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.applied
}

// recordSnapshot records a persisted or restored snapshot of size bytes. at is the
// applied total when the snapshot was taken.
func (b *backlog) recordSnapshot(at Backlog, size uint64) {
	at.Snapshot = size
	b.mu.Lock()
	defer b.mu.Unlock()
	if at.Entries >= b.covered.Entries { // otherwise a newer snapshot was restored meanwhile
		b.covered = at
	}
}

func (b *backlog) sinceSnapshot() Backlog {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Backlog{
		Entries: b.applied.Entries - b.covered.Entries, Bytes: b.applied.Bytes - b.covered.Bytes,
		Work: b.applied.Work - b.covered.Work, Snapshot: b.covered.Snapshot,
	}
}

// measureWork runs apply, and returns the processor time that it took. So a node that waits for a processor takes no more
// snapshots than others, which would slow it further. If apply has read from the disk, the result is the elapsed time instead,
// because a replay would wait for the disk too.
func (f *FSM) measureWork(apply func()) time.Duration {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before, began := f.threadUsage(), f.now()
	apply()
	elapsed, after := f.now()-began, f.threadUsage()
	if after.DiskBlocks > before.DiskBlocks {
		return elapsed
	}
	return min(after.Processor-before.Processor, elapsed) // under a virtual clock no time elapses
}

// Backlog returns how much has been applied since the newest snapshot.
func (f *FSM) Backlog() Backlog { return f.backlog.sinceSnapshot() }
