package transport

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// raftNetwork is the set of transport interfaces that raft uses.
type raftNetwork interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// holdingTransport holds replication requests to a server whose heartbeats
// fail, until a heartbeat succeeds.
//
// After each failed request raft backs off, for up to ten seconds, and nothing
// interrupts the backoff (hashicorp/raft 1.8, replicateTo). A server that has
// recovered would get no entries for that long. A held request counts as a
// single failure, after which raft backs off for only milliseconds.
type holdingTransport struct {
	raftNetwork
	ctx   context.Context // cancels held requests
	clock env.Clock
	// pollEvery is how often a held request calls wanted, which reports whether
	// this node still leads in the term and the server is still a member.
	pollEvery time.Duration
	wanted    func(to raft.ServerID, term uint64) bool

	mu   sync.Mutex
	away map[raft.ServerID]absence
}

// absence records that heartbeats to a server are failing in a term.
type absence struct {
	term uint64
	back chan struct{} // closed when a heartbeat succeeds, or the term is superseded
}

// ErrAway is the error of a request that was held for long. Raft retries if
// necessary, with the server's current address and the current log.
var ErrAway = wire.Errorf(wire.Code_UNAVAILABLE, "the server did not answer heartbeats")

func (t *holdingTransport) AppendEntries(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(req) {
		err := t.raftNetwork.AppendEntries(to, addr, req, resp)
		t.recordHeartbeat(to, req.Term, err == nil)
		return err
	}
	if err := t.awaitServer(to, req.Term, func() { req.Entries = nil }); err != nil {
		return err
	}
	return t.raftNetwork.AppendEntries(to, addr, req, resp)
}

func (t *holdingTransport) InstallSnapshot(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	late := func() {
		if file, ok := data.(io.Closer); ok {
			_ = file.Close() // otherwise the open file keeps its disk space after raft has deleted it
		}
	}
	if err := t.awaitServer(to, req.Term, late); err != nil {
		return err
	}
	return t.raftNetwork.InstallSnapshot(to, addr, req, resp, data)
}

// isHeartbeat recognizes heartbeats as raft does.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && req.LeaderCommitIndex == 0
}

// recordHeartbeat records the outcome of a heartbeat. It ignores terms before
// the term of the recorded absence.
func (t *holdingTransport) recordHeartbeat(from raft.ServerID, term uint64, answered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, away := t.away[from]
	switch {
	case away && term < a.term:
	case answered && away:
		close(a.back)
		delete(t.away, from)
	case !answered && !away:
		t.away[from] = absence{term, make(chan struct{})}
	case !answered && term > a.term:
		close(a.back)
		t.away[from] = absence{term, make(chan struct{})}
	}
}

// recoveryChan returns a channel that is closed when a heartbeat of term
// succeeds again, or nil if heartbeats are not failing.
func (t *holdingTransport) recoveryChan(to raft.ServerID, term uint64) chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a, away := t.away[to]; away && a.term == term {
		return a.back
	}
	return nil
}

// awaitServer returns nil if heartbeats to the server succeed, now or within
// pollEvery: one heartbeat may be lost. Otherwise it calls late, and returns
// ErrAway once the server recovers or the request is no longer wanted.
func (t *holdingTransport) awaitServer(to raft.ServerID, term uint64, late func()) error {
	for polls := 0; ; polls++ {
		back := t.recoveryChan(to, term)
		switch {
		case back == nil && polls == 0:
			return nil
		case back == nil || !t.wanted(to, term):
			return ErrAway
		case polls == 1:
			late()
		}
		poll := make(chan struct{})
		timer := t.clock.AfterFunc(t.pollEvery, func() { close(poll) })
		select {
		case <-back:
			timer.Stop()
			if polls == 0 {
				return nil
			}
			return ErrAway
		case <-poll:
		case <-t.ctx.Done():
			timer.Stop()
			return ErrAway
		}
	}
}
