package archiver

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// backlog finds the oldest write that is not in the archive. It reads the log itself, so its answer does not depend on an
// upload that hangs. Under load it reads one entry for each segment.
type backlog struct {
	log Log

	mu sync.Mutex
	// The entries after the archive's end, and before next, are idle.
	next uint64
	// writeUS is the time of the entry next, if that is known to be a write, and otherwise 0.
	writeUS uint64
}

// age returns how long the oldest write has been waiting, or 0 if there is none.
func (b *backlog) age(v view) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next <= v.progress.GetIndex() {
		b.next, b.writeUS = v.progress.GetIndex()+1, 0
	}
	for b.writeUS == 0 && b.next <= v.index {
		e, err := b.read(b.next)
		switch {
		case err != nil: // it may have been a write
			return time.Duration(max(v.nowUS-v.progress.GetUnixUs(), 1)) * time.Microsecond
		case slices.ContainsFunc(e.GetCommands(), func(c *wire.Command) bool { return !store.IsIdle(c) }):
			b.writeUS = max(e.GetTimeUs(), 1)
		default:
			b.next++
		}
	}
	if b.writeUS == 0 {
		return 0
	}
	return time.Duration(max(v.entryTimeUS, b.writeUS+1)-b.writeUS) * time.Microsecond
}

// read returns nil for an entry without commands.
func (b *backlog) read(index uint64) (*wire.Entry, error) {
	var l raft.Log
	if err := b.log.ReadApplied(index, &l); err != nil || l.Type != raft.LogCommand {
		return nil, err
	}
	return fsm.DecodeEntry(l.Data)
}
