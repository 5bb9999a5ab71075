package raftlog

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// trimChunk is how many entries are deleted in one transaction, so that a long deletion does
// not delay appends.
const trimChunk = 256

// Log is raft's log store: it guards writes, keeps the newest entries in
// memory, and trims in chunks.
type Log struct {
	store     raft.LogStore
	guard     *Guard
	cache     logCache
	observers observers
	boundary  *Boundary
	// discarded is the last index of a log that was emptied and has not been appended to since.
	discarded atomic.Uint64
	// former is the last index of the entries that survive from before this
	// process started.
	former atomic.Uint64
	keep   atomic.Uint64 // see KeepFrom
	bytes  atomic.Uint64 // bytes appended since the process started
	// parallel reports whether entries may be sent before they are synced: this
	// server leads, and a commit needs another voter.
	parallel func() bool
	pending  atomic.Pointer[pendingSync]
	syncs    sync.WaitGroup
}

// Observer is notified of the entries that a Log stores, reads and removes.
type Observer interface {
	// EntryStored is called before an entry is stored, as raft acts on it at once, and when
	// an entry is read from the disk: raft reads all of its log when it starts.
	EntryStored(e *raft.Log)
	// EntriesDropped is called after the entries from lo to hi were removed.
	EntriesDropped(lo, hi uint64)
}

type observers []Observer

func (list observers) EntryStored(e *raft.Log) {
	for _, o := range list {
		o.EntryStored(e)
	}
}

func (list observers) EntriesDropped(lo, hi uint64) {
	for _, o := range list {
		o.EntriesDropped(lo, hi)
	}
}

var _ raft.MonotonicLogStore = (*Log)(nil)

// NewLog wraps store. parallel reports whether an entry may be sent to other
// servers before it is on this server's disk.
func NewLog(store raft.LogStore, guard *Guard, boundary *Boundary, parallel func() bool, observers ...Observer) (*Log, error) {
	l := &Log{store: store, guard: guard, boundary: boundary, observers: observers, parallel: parallel}
	last, err := store.LastIndex()
	l.former.Store(last)
	l.keep.Store(math.MaxUint64)
	return l, err
}

// LastIndexAtOpen returns the log's last index when it was opened, lowered by any later
// truncation of its tail.
func (l *Log) LastIndexAtOpen() uint64 { return l.former.Load() }

// BytesWritten returns how many bytes of entries were appended since the start.
func (l *Log) BytesWritten() uint64 { return l.bytes.Load() }

func (l *Log) FirstIndex() (uint64, error) { return l.store.FirstIndex() }
func (l *Log) LastIndex() (uint64, error)  { return l.store.LastIndex() }

// GetLog reads an entry. For the last entry of the newest snapshot it returns at least the term.
func (l *Log) GetLog(index uint64, out *raft.Log) error {
	if l.cache.get(index, out) {
		return nil
	}
	if err := l.guard.runRead(func() error { return l.store.GetLog(index, out) }); err != nil {
		if errors.Is(err, raft.ErrLogNotFound) && l.fillPlaceholder(index, out) {
			return nil
		}
		return err
	}
	l.observers.EntryStored(out)
	return nil
}

// GetStoredLog is GetLog for a caller that applies the entry: it returns no placeholder.
func (l *Log) GetStoredLog(index uint64, out *raft.Log) error {
	if l.cache.get(index, out) {
		return nil
	}
	return l.guard.runRead(func() error { return l.store.GetLog(index, out) })
}

// IsMonotonic reports whether the store forbids gaps. If so, raft empties it
// when a snapshot is installed.
func (l *Log) IsMonotonic() bool {
	m, ok := l.store.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

func (l *Log) StoreLogs(logs []*raft.Log) error {
	for _, e := range logs {
		l.observers.EntryStored(e)
	}
	if err := l.append(logs); err != nil {
		return err
	}
	l.discarded.Store(0)
	l.cache.put(logs)
	for _, e := range logs {
		l.bytes.Add(uint64(len(e.Data)))
	}
	return nil
}

// KeepFrom makes trims spare the entries from index on. It does not keep the whole log from being discarded.
func (l *Log) KeepFrom(index uint64) { l.keep.Store(index) }

// DeleteRange trims old entries from the front in chunks, oldest first, so that
// a crash between two leaves a shorter log. A conflicting tail is removed in
// one transaction: a crash between chunks would leave a hole. A monotonic store
// drops whole files at once.
func (l *Log) DeleteRange(lo, hi uint64) error {
	first, err := l.store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := l.store.LastIndex()
	if err != nil {
		return err
	}
	if last == 0 { // Raft also trims a log that it has discarded
		return nil
	}
	if keep := l.keep.Load(); lo <= first && hi < last && hi >= keep {
		if keep <= lo {
			return nil
		}
		hi = keep - 1
	}
	l.cache.dropRange(lo, hi)
	if lo > first || l.IsMonotonic() {
		err := l.guard.runSyncedWrite("truncate", func() error { return l.store.DeleteRange(lo, hi) })
		if err == nil {
			l.observers.EntriesDropped(lo, hi)
			if hi >= last { // the tail was removed
				l.former.Store(min(l.former.Load(), lo-1))
			}
			if lo <= first && hi >= last {
				l.discarded.Store(last)
			}
		}
		return err
	}
	for lo <= hi {
		end := min(hi, lo+trimChunk-1)
		if err := l.guard.runSyncedWrite("trim", func() error { return l.store.DeleteRange(lo, end) }); err != nil {
			return err
		}
		l.observers.EntriesDropped(lo, end)
		lo = end + 1
	}
	return nil
}

// GuardStableStore wraps the store of the term and the vote, so that its writes are
// guarded and wait for the log's pending sync. ended must be closed when this
// node's raft has stopped.
func (l *Log) GuardStableStore(store raft.StableStore, ended <-chan struct{}) raft.StableStore {
	return &stableStore{StableStore: store, guard: l.guard, log: l, ended: ended}
}

type stableStore struct {
	raft.StableStore
	guard *Guard
	log   *Log
	ended <-chan struct{}
}

func (s *stableStore) Set(key, val []byte) error {
	if err := s.log.WaitForSync(nil); err != nil {
		return err
	}
	return s.guard.runSyncedWrite("vote", func() error { return s.StableStore.Set(key, val) })
}

// SetUint64 blocks until ended is closed if the term cannot be written. Raft
// would panic on the error, and the node is already stopping with a clear
// message.
func (s *stableStore) SetUint64(key []byte, val uint64) error {
	err := s.log.WaitForSync(nil)
	if err == nil {
		err = s.guard.runSyncedWrite("term", func() error { return s.StableStore.SetUint64(key, val) })
	}
	if err != nil && string(key) == TermKey {
		<-s.ended
		return nil
	}
	return err
}
