package raftlog

import (
	"errors"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// A leader sends an entry to the others while it syncs its own copy (Ongaro,
// Consensus: Bridging Theory and Practice, 2014, section 10.2.1), so that a write
// waits for one sync and not for two in a row. Raft writes first, sends then, and
// counts its own copy at once. These rules keep the promise that a committed entry
// is on the disks of a majority:
//
//   - Raft learns that another server has an entry only once this server's copy is
//     synced (syncedTransport). With two voters or more, nothing is committed before.
//   - The sync comes before anything else that binds this server: the next append, a
//     term, a vote, and each message about its log in another term. (Pre-votes bind no
//     server.)
//   - Only commands are sent early: with a change of the servers the number of voters
//     may become one.

// UnsyncedStore is a log store that can leave the sync of an append for later.
type UnsyncedStore interface {
	raft.LogStore
	// StoreUnsynced appends as StoreLogs does, but for the sync, which the caller makes
	// before the next append. What the store writes itself meanwhile, it syncs after it.
	StoreUnsynced(logs []*raft.Log) (sync func() error, err error)
}

// pendingSync is of the newest append that was sent early.
type pendingSync struct {
	first uint64        // its first index
	done  chan struct{} // closed when its sync has ended
	err   error         // of the sync, once done
}

// errUnsynced says that the wait for a sync was given up.
var errUnsynced = errors.New("the entry is not on this server's disk yet")

// wait returns once the entry at index is synced, as most are. It gives up when ended
// is closed, if that is not nil. A nil pendingSync is of none.
func (p *pendingSync) wait(index uint64, ended <-chan struct{}) error {
	if p == nil || index < p.first {
		return nil
	}
	select {
	case <-p.done:
		return p.err
	case <-ended:
		return errUnsynced
	}
}

// append stores logs, and leaves the sync for later if it may.
func (l *Log) append(logs []*raft.Log) error {
	if err := l.WaitForSync(nil); err != nil {
		return err
	}
	store, ok := l.store.(UnsyncedStore)
	if !ok || !onlyCommands(logs) || !l.parallel() {
		return l.guard.write("append", func() error { return l.store.StoreLogs(logs) })
	}
	var sync func() error
	if err := l.guard.watch("append", func() (err error) {
		sync, err = store.StoreUnsynced(logs)
		return err
	}); err != nil {
		return err
	}
	p := &pendingSync{first: logs[0].Index, done: make(chan struct{})}
	l.pending.Store(p)
	l.syncs.Go(func() {
		p.err = l.guard.write("sync", sync)
		close(p.done)
	})
	return nil
}

// WaitForSync waits for a sync that was left for later, or until ended is closed, if it is
// not nil.
func (l *Log) WaitForSync(ended <-chan struct{}) error {
	return l.pending.Load().wait(math.MaxUint64, ended)
}

// Synced waits until the entry at index is on this server's disk, as most are. It gives up
// when ended is closed, if that is not nil, and returns the error of a sync that failed.
func (l *Log) Synced(index uint64, ended <-chan struct{}) error {
	return l.pending.Load().wait(index, ended)
}

// Wait returns when no sync is under way any more. It is called before the store is closed.
func (l *Log) Wait() { l.syncs.Wait() }

func onlyCommands(logs []*raft.Log) bool {
	return !slices.ContainsFunc(logs, func(e *raft.Log) bool { return e.Type != raft.LogCommand })
}
