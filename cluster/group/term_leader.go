package group

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// termLeaderKey is the key in Raft's stable store for the newest termLeader: its term in eight bytes, and then its id.
var termLeaderKey = []byte("baton-term-leader")

// termLeader is a server that has acted as the leader of a term.
type termLeader struct {
	term uint64
	id   raft.ServerID
}

// termWatch checks that the newest term has one leader. Two leaders of a term give different entries the same index and
// term, and Raft then takes their logs for equal. No rule can repair that, so the watch only reports it.
type termWatch struct {
	log *slog.Logger

	mu             sync.Mutex
	newest, stored termLeader
	// conflicts counts the terms with two leaders since the start. conflictTerm is the last of them, and conflict describes it.
	conflicts, conflictTerm uint64
	conflict                string
}

// load reads the leader that an earlier process has seen last, because a second leader may come after a restart.
func (w *termWatch) load(stable raft.StableStore) {
	data, _ := stable.Get(termLeaderKey) // without a record, the watch begins with the next leader
	if len(data) < 8 {
		return
	}
	w.stored = termLeader{binary.BigEndian.Uint64(data), raft.ServerID(data[8:])}
	// A recovery continues after Raft's stored term, and so may use a later one again.
	if term, _ := stable.GetUint64([]byte(raftlog.TermKey)); w.stored.term <= term {
		w.newest = w.stored
	}
}

// store writes the newest leader, if that has changed. It runs with the disk's probe, so no election waits for it.
func (w *termWatch) store(stable raft.StableStore) error {
	w.mu.Lock()
	newest, isStored := w.newest, w.newest == w.stored
	w.stored = newest
	w.mu.Unlock()
	if isStored {
		return nil
	}
	return stable.Set(termLeaderKey, append(binary.BigEndian.AppendUint64(nil, newest.term), newest.id...))
}

// observe records that the server with the given id acts as the leader of a term.
func (w *termWatch) observe(term uint64, id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case term > w.newest.term:
		w.newest = termLeader{term, id}
	case term == w.newest.term && id != w.newest.id && term > w.conflictTerm:
		w.conflicts++
		w.conflictTerm, w.conflict = term, fmt.Sprintf("term %d has had two leaders, %s and %s", term, w.newest.id, id)
		w.log.Error("a term has two leaders, so acknowledged writes may be lost", "term", term, "first", w.newest.id, "second", id)
	}
}

// report returns how many terms have had two leaders since the start, and a description of the last.
func (w *termWatch) report() (conflicts uint64, last string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.conflicts, w.conflict
}
