package raftlog

import (
	"errors"
	"math"
	"slices"

	"github.com/hashicorp/raft"
)

// A leader sends an entry to its followers while it syncs its own copy (Ongaro,
// Consensus: Bridging Theory and Practice, 2014, section 10.2.1), so that a
// write waits for one sync and not for two in a row. Raft stores an entry, then
// sends it, and counts its own copy at once. These rules keep the promise that
// a committed entry is on the disks of a majority:
//
//   - Raft gets another server's acknowledgement only once this server's copy
//     is synced (transport.Config.Synced). With two or more voters, nothing is
//     committed before that.
//   - The sync precedes anything else that binds this server: the next append,
//     a term, a vote, and each message about its log in another term.
//     (Pre-votes bind no server.)
//   - Only commands are sent early, because a configuration change may leave a
//     single voter.

// UnsyncedStore is a log store that can defer the sync of an append.
type UnsyncedStore interface {
	raft.LogStore
	// StoreUnsynced appends like StoreLogs, but without syncing. The caller must
	// call sync before the next append. If the store writes metadata meanwhile,
	// it syncs the append first.
	StoreUnsynced(logs []*raft.Log) (sync func() error, err error)
}

// pendingSync is the deferred sync of the newest append.
type pendingSync struct {
	first uint64        // first index of the append
	done  chan struct{} // closed when the sync has ended
	err   error         // result of the sync; valid once done is closed
}

// errUnsynced means that a sync did not finish, or the wait for it was
// cancelled.
var errUnsynced = errors.New("the entry is not on this server's disk yet")

// wait blocks until the entry at index is synced, or until ended, which may be
// nil, is closed. A nil p means that no sync is pending.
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

// append stores logs, and defers the sync if that is safe.
func (l *Log) append(logs []*raft.Log) error {
	if err := l.WaitForSync(nil); err != nil {
		return err
	}
	store, ok := l.store.(UnsyncedStore)
	if !ok || !onlyCommands(logs) || !l.parallel() {
		return l.guard.runSyncedWrite("append", func() error { return l.store.StoreLogs(logs) })
	}
	var sync func() error
	if err := l.guard.runWatched("append", func() (err error) {
		sync, err = store.StoreUnsynced(logs)
		return err
	}); err != nil {
		return err
	}
	p := &pendingSync{first: logs[0].Index, done: make(chan struct{})}
	l.pending.Store(p)
	l.syncs.Go(func() {
		p.err = l.guard.runSyncedWrite("sync", sync)
		close(p.done)
	})
	return nil
}

// WaitForSync waits for a deferred sync, or until ended, which may be nil, is
// closed.
func (l *Log) WaitForSync(ended <-chan struct{}) error {
	return l.pending.Load().wait(math.MaxUint64, ended)
}

// WaitUntilSynced waits until the entry at index is on this server's disk, or until
// ended, which may be nil, is closed. It returns the error of a failed sync.
func (l *Log) WaitUntilSynced(index uint64, ended <-chan struct{}) error {
	return l.pending.Load().wait(index, ended)
}

// WaitForSyncGoroutines waits for the sync goroutines. Call it before closing the store.
func (l *Log) WaitForSyncGoroutines() { l.syncs.Wait() }

func onlyCommands(logs []*raft.Log) bool {
	return !slices.ContainsFunc(logs, func(e *raft.Log) bool { return e.Type != raft.LogCommand })
}
