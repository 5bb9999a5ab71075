package fsm

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/state"
)

// FSM implements raft.FSM over a store. Raft calls Apply, Snapshot and Restore from one
// goroutine; Restore may also be called before Raft starts. All other methods are safe
// for concurrent use.
type FSM struct {
	log *slog.Logger
	now func() time.Duration // the database's clock, which measures Backlog.Work; constant without a database
	// threadUsage is env.ReadThreadUsage, except in tests.
	threadUsage func() env.ThreadUsage

	// changing is held while the state changes, or is replaced. Its holder may read replica without mu.
	changing sync.Mutex
	mu       sync.RWMutex // guards replica (both its pointers and the Store) and hashes
	replica
	hashes hashHistory
	closed bool // guarded by changing
	// restored is the index of the state after the last Restore. It is guarded by changing.
	restored uint64

	dir       *database.Dir // nil until OpenDatabase, like snapshots
	snapshots *snapshotStore

	backlog   backlog
	restoring atomic.Bool
	// settings is the state's row with the settings, which every request reads, also within View.
	settings atomic.Pointer[wire.ClusterRow]

	subs subscribers[state.Event]
	keys subscribers[keyspace.Event]

	watchers sessionWatchers
}

var (
	_ raft.FSM                = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// New returns an FSM over an empty store in memory, which takes no snapshots; see OpenDatabase. A nil log discards all
// messages.
func New(log *slog.Logger) *FSM {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &FSM{log: log, now: func() time.Duration { return 0 }, threadUsage: env.ReadThreadUsage, replica: replica{store: store.New()}}
}

// Apply applies one log entry and returns a []*wire.Result with one result per command.
//
// It panics if the entry is unreadable or out of order. Skipping the entry would make
// this replica diverge, so the node stops (S5).
func (f *FSM) Apply(l *raft.Log) any { return f.applyLog(l, (*store.Store).Apply) }

// ApplyWithoutResults is Apply for an entry whose results nobody reads.
func (f *FSM) ApplyWithoutResults(l *raft.Log) {
	f.applyLog(l, func(s *store.Store, index uint64, e *wire.Entry) ([]*wire.Result, []state.Event) {
		return nil, s.ApplyWithoutResults(index, e)
	})
}

// applyFunc applies an entry to a store.
type applyFunc func(s *store.Store, index uint64, e *wire.Entry) ([]*wire.Result, []state.Event)

func (f *FSM) applyLog(l *raft.Log, apply applyFunc) []*wire.Result {
	if l.Type != raft.LogCommand {
		return nil
	}
	e, err := DecodeEntry(l.Data)
	if errors.Is(err, wire.ErrLevelTooOld) {
		panic("baton: " + err.Error())
	}
	if err != nil {
		panic(fmt.Sprintf("baton: cannot read log entry %d (term %d): %v. This node stops, because skipping an entry "+
			"would make it differ from the others. If a newer version wrote it, upgrade this node; if its disk is "+
			"damaged, remove its data directory and let it join again under a new id.", l.Index, l.Term, err))
	}
	f.changing.Lock()
	defer f.changing.Unlock()
	if f.closed {
		return nil
	}
	if f.db != nil {
		f.db.AwaitWriteBack() // before readers are locked out
	}
	results, events, keys := f.applyEntry(
		l.Index,
		e,
		func(s *store.Store, index uint64, e *wire.Entry) (results []*wire.Result, events []state.Event) {
			// The measurement begins after the wait for readers, which a replay does not have.
			work := f.measureWork(func() { results, events = apply(s, index, e) })
			f.backlog.addEntry(len(l.Data), work)
			return results, events
		},
	)
	f.subs.notify(l.Index, events)
	f.watchers.wake(f.store.PushedSessions(), events)
	if len(keys) > 0 {
		f.keys.notify(l.Index, keys)
	}
	return results
}

func (f *FSM) applyEntry(index uint64, e *wire.Entry, apply applyFunc) ([]*wire.Result, []state.Event, []keyspace.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.store.Index(); index <= last {
		panic(fmt.Sprintf("baton: log entry %d comes after entry %d was applied. This node stops, because applying an "+
			"entry twice would make it differ from the others. Its log and its snapshots do not belong together: remove "+
			"its data directory and let it join again under a new id.", index, last))
	}
	results, events := apply(f.store, index, e)
	f.settings.Store(f.store.Cluster())
	f.hashes.add(point{index, f.store.Hash()})
	return results, events, f.store.TakeKeyEvents()
}

// StoreConfiguration implements raft.ConfigurationStore. It applies a committed change
// of voters in log order, so that later commands are checked against it. Raft does not
// call it for changes that a snapshot covers; the snapshot's cluster row records the
// voters.
func (f *FSM) StoreConfiguration(index uint64, c raft.Configuration) {
	f.changing.Lock()
	defer f.changing.Unlock()
	f.mu.Lock()
	var events []state.Event
	if index > f.store.Index() {
		events = f.store.SetVoters(index, VotersOf(c))
		f.hashes.add(point{index, f.store.Hash()})
	}
	f.mu.Unlock()
	f.subs.notify(index, events)
}

// VotersOf returns the ids of the voters in c.
func VotersOf(c raft.Configuration) []string {
	var ids []string
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

// subscribers are called after each entry.
type subscribers[E any] struct {
	mu   sync.Mutex
	list []func(index uint64, events []E)
}

func (s *subscribers[E]) add(fn func(index uint64, events []E)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, fn)
}

// notify calls the subscribers in the order in which they subscribed, on this
// goroutine and without the FSM's lock.
func (s *subscribers[E]) notify(index uint64, events []E) {
	s.mu.Lock()
	list := slices.Clip(s.list)
	s.mu.Unlock()
	for _, fn := range list {
		fn(index, events)
	}
}

// Subscribe registers fn to be called after each entry is applied. fn runs on the FSM
// goroutine without the lock, so it may call View. ev is empty for most entries. fn
// must not block, because that delays all later entries.
func (f *FSM) Subscribe(fn func(index uint64, ev []state.Event)) { f.subs.add(fn) }

// SubscribeKeys is like Subscribe for keyspace events. fn is called only for entries
// that have such events.
func (f *FSM) SubscribeKeys(fn func(index uint64, ev []keyspace.Event)) { f.keys.add(fn) }

// View runs fn under the read lock. fn must be quick, and must not
// retain the reader. It may retain the values that the reader's methods return.
func (f *FSM) View(fn func(*state.Reader)) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	fn(f.store.Reader)
}

// Tuning is the wire.TuningSource of this replica.
func (f *FSM) Tuning() *wire.Tuning { return f.settings.Load().GetTuning() }

// AccessRules returns the cluster's present rules, which may be nil. It takes no lock.
func (f *FSM) AccessRules() *wire.AccessRules { return f.settings.Load().GetAccess() }

// Store returns the state, for changes outside the log. Raft must not be running.
func (f *FSM) Store() *store.Store { return f.store }

// HashAt returns the state hash after the last entry at or before index, and that
// entry's index. Index 0 means the newest entry. Replicas are equal if they return the
// same pair. ok is false if index has not been applied here yet, or is too old to be
// remembered.
func (f *FSM) HashAt(index uint64) (hash uint64, at uint64, ok bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if index == 0 {
		return f.store.Hash(), f.store.Index(), true
	}
	p, ok := f.hashes.findAtOrBefore(index)
	return p.hash, p.index, ok
}

// Backup is the state of one moment. Entries continue to be applied while it is open.
type Backup struct {
	Index uint64 // of its last entry
	Part  state.BackupPart
	// Write writes the state as a snapshot file. It can be called once.
	Write func(io.Writer) error
	// Close releases the state.
	Close func()
}

// OpenBackup returns the current state. The caller closes it.
func (f *FSM) OpenBackup() Backup {
	f.mu.Lock() // a write lock, because a snapshot marks the store's trees as shared
	s, index := f.store.Snapshot().SingleUse(), f.store.Index()
	f.mu.Unlock()
	return Backup{Index: index, Part: s.Part(), Write: func(w io.Writer) error { return WriteSnapshot(w, s) }, Close: s.Close}
}
