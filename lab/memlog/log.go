// Package memlog is a replicated log in memory, for tests. It stands in for Raft: the leader applies each
// entry to a real store and returns the results to the proposer, and each node reads its own [Replica],
// which may lag behind. Faults delay, refuse, repeat or hold proposals. The package is not a stable API.
//
// It holds no elections and has no network; a test that models them passes a [Route]. Delays use package
// time, so they are virtual in a bubble of testing/synctest.
package memlog

import (
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// Config configures a Log. All functions are optional. They run while the log is locked, and must not
// call it.
type Config struct {
	// Stamp returns the log time and the wall time of the next entry, in microseconds.
	Stamp func() (timeUS uint64, wallUS int64)
	// OnCommit is called after the leader has applied an entry.
	OnCommit func(cmds []*wire.Command, results []*wire.Result, leader *state.Reader)
	// NewEngine returns the empty engine of a replica, first for the leader.
	NewEngine func() table.Engine
}

// Log is one replicated log. Its methods are safe for concurrent use.
//
// Callbacks for events and results run one at a time and without a lock, in the order of the log. They
// must not block. A replica without lag gets an entry's events before the proposer gets its results.
type Log struct {
	cfg       Config
	callbacks queue
	routing   sync.WaitGroup // the goroutines of proposals that have a fault or a route

	// mu also guards the replicas, so that all without lag get an entry at the same instant.
	mu        sync.RWMutex
	entries   []*wire.Entry // entries[i] has the index i+1
	leader    *Replica
	followers []*Replica
	gates     []*ProposalGate
	faults    []*injection
	pending   map[*Proposal]bool
	closed    bool
}

// New returns an empty log.
func New(cfg Config) *Log {
	l := &Log{cfg: cfg, pending: map[*Proposal]bool{}}
	l.leader = newReplica(l)
	return l
}

// View runs fn on the leader's state, which has every committed entry.
func (l *Log) View(fn func(*state.Reader)) { l.leader.View(fn) }

// Subscribe is [Replica.Subscribe] for the leader's state.
func (l *Log) Subscribe(fn func([]state.Event)) { l.leader.Subscribe(fn) }

// NextEntry returns a channel that the next commit closes.
func (l *Log) NextEntry() <-chan struct{} {
	_, changed := l.leader.progress()
	return changed
}

// Index returns the index of the last entry.
func (l *Log) Index() uint64 { return l.leader.Index() }

// Entries returns all committed entries, the first of which has the index 1. The caller must not change them.
func (l *Log) Entries() []*wire.Entry {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.entries)
}

// Commit commits commands as one entry, past all faults, and returns the leader's results.
func (l *Log) Commit(cmds ...*wire.Command) []*wire.Result {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.commitLocked(cmds)
}

func (l *Log) commitLocked(cmds []*wire.Command) []*wire.Result {
	entry := proto.CloneOf(&wire.Entry{Commands: cmds})
	if l.cfg.Stamp != nil {
		entry.TimeUs, entry.WallUs = l.cfg.Stamp()
	}
	l.entries = append(l.entries, entry)
	results, events := l.leader.applyNextLocked()
	l.leader.notifyLocked(events)
	for i := range results {
		results[i] = proto.CloneOf(results[i]) // as the network does: results share bytes with the store
	}
	if l.cfg.OnCommit != nil {
		l.cfg.OnCommit(cmds, results, l.leader.state.Reader)
	}
	for _, r := range l.followers {
		r.followLocked()
	}
	return results
}

// SkipLag makes each replica that is not paused apply all committed entries now.
func (l *Log) SkipLag() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.followers {
		if !r.paused {
			r.applyThroughLocked(l.leader.state.Index())
		}
	}
}

// Flush returns when all callbacks that are due have run.
func (l *Log) Flush() {
	done := make(chan struct{})
	l.callbacks.add(func() { close(done) })
	<-done
}

// Close fails all pending and later proposals with SHUTTING_DOWN, and waits for running faults, routes
// and callbacks. The state stays readable, and Commit still works.
func (l *Log) Close() {
	l.mu.Lock()
	l.closed = true
	for p := range l.pending {
		p.finishLocked(nil, errClosed)
	}
	l.mu.Unlock()
	l.routing.Wait()
	l.Flush()
}

var errClosed = wire.Errorf(wire.Code_SHUTTING_DOWN, "the log is closed")

// without returns a copy of list that lacks v.
func without[T comparable](list []T, v T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(other T) bool { return other == v })
}

// queue runs functions in order, on a goroutine that exists while there are any.
type queue struct {
	mu      sync.Mutex
	waiting []func()
	running bool
}

func (q *queue) add(f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, f)
	if !q.running {
		q.running = true
		go q.run()
	}
}

func (q *queue) run() {
	for {
		q.mu.Lock()
		batch := q.waiting
		q.waiting, q.running = nil, len(batch) > 0
		q.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		for _, f := range batch {
			f()
		}
	}
}
