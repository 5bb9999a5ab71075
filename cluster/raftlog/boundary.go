package raftlog

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"
)

// Position identifies an entry of the log.
type Position struct{ Index, Term uint64 }

// Boundary tracks the last entry that the newest snapshot covers. A snapshot that was received
// counts only once raft has restored it, because the restore may fail.
type Boundary struct {
	// Applied returns raft's applied index.
	Applied func() uint64

	mu               sync.Mutex
	written, current Position
}

// SetWritten records a snapshot that is complete on the disk.
func (b *Boundary) SetWritten(p Position) {
	b.Position() // for its side effect: it adopts the previous snapshot if raft has applied it
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.Index >= b.current.Index {
		b.written = p
	}
}

// LastWritten returns the last position of the most recently written snapshot.
func (b *Boundary) LastWritten() Position {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.written
}

// Position returns the end of the newest snapshot that the state machine includes. It is zero if
// there is none.
func (b *Boundary) Position() Position {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.written != b.current && b.written.Index <= b.Applied() {
		b.current = b.written
	}
	return b.current
}

// fillPlaceholder synthesizes an entry that the store lacks but raft compares
// with the leader's, and reports whether it did. Raft reads only the term of a
// placeholder.
func (l *Log) fillPlaceholder(index uint64, out *raft.Log) bool {
	switch end := l.boundary.Position(); {
	case index == end.Index && index > 1:
		// A follower looks up the snapshot's last entry when the leader repeats an append that
		// follows that entry. A leader never sends the placeholder, because it sends an entry
		// only if its log has the preceding entry.
		if !errors.Is(l.store.GetLog(index-1, new(raft.Log)), raft.ErrLogNotFound) {
			return false
		}
		*out = raft.Log{Index: index, Term: end.Term, Type: raft.LogNoop}
	case index > end.Index && index <= l.discarded.Load():
		// Raft still counts the entries that it discarded for a snapshot as part of its log. No
		// entry has term 0, so it replaces them with the leader's.
		*out = raft.Log{Index: index, Type: raft.LogNoop}
	default:
		return false
	}
	return true
}
