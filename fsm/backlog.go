package fsm

import (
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
	// Work is how long the entries took to apply. A small entry may take long, as one that changes a large set does.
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

// Backlog returns how much has been applied since the newest snapshot.
func (f *FSM) Backlog() Backlog { return f.backlog.sinceSnapshot() }
