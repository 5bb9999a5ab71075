package sim

import (
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// logBook checks that the logs of one Raft group agree.
//
// At each append it checks Raft's log matching property: all logs that have an entry have the same entry before it. So
// two logs that share a committed entry agree on all earlier ones, also on those that are trimmed before the run ends.
//
// It also checks that no term has two leaders, at once or in turn. Raft begins each leadership with a no-op, and logs no
// other.
type logBook struct {
	w *world

	mu      sync.Mutex
	entries map[raftlog.Position]loggedEntry
	leaders map[uint64]leadership // by term
}

// leadership describes the no-op with which a leader has begun. The first node to append it is that leader.
type leadership struct {
	node  string
	index uint64
	began time.Time
}

// loggedEntry describes an entry as the first log has stored it.
type loggedEntry struct {
	node       string
	termBefore uint64 // 0: the log began with the entry
	sum        uint64
}

func newLogBook(w *world) *logBook {
	return &logBook{w: w, entries: map[raftlog.Position]loggedEntry{}, leaders: map[uint64]leadership{}}
}

// checkAppend is called before node appends entries to log.
func (b *logBook) checkAppend(node string, log raft.LogStore, entries []*raft.Log) {
	if len(entries) == 0 {
		return
	}
	var before raft.Log
	if log.GetLog(entries[0].Index-1, &before) != nil {
		before = raft.Log{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	termBefore := before.Term
	for _, e := range entries {
		if e.Type == raft.LogNoop {
			b.checkLeader(node, e)
		}
		at := raftlog.Position{Index: e.Index, Term: e.Term}
		first, known := b.entries[at]
		switch sum := xxhash.Sum64(e.Data); {
		case !known || first.termBefore == 0 && first.sum == sum:
			b.entries[at] = loggedEntry{node, termBefore, sum}
		case first.sum != sum:
			b.w.violation("the logs of %s and %s have different entries at %+v", node, first.node, at)
		case termBefore != 0 && termBefore != first.termBefore:
			b.w.violation(
				"the logs disagree on the entry before %+v: it has term %d on %s, and term %d on %s",
				at,
				termBefore,
				node,
				first.termBefore,
				first.node,
			)
		}
		termBefore = e.Term
	}
}

// checkLeader is called with each no-op that node appends. b.mu is held.
func (b *logBook) checkLeader(node string, noop *raft.Log) {
	first, known := b.leaders[noop.Term]
	if !known {
		b.leaders[noop.Term] = leadership{node, noop.Index, noop.AppendedAt}
	} else if first.index != noop.Index || !first.began.Equal(noop.AppendedAt) {
		b.w.violation("term %d has two leaders: %s has led it from entry %d, and %s logs another beginning at entry %d",
			noop.Term, first.node, first.index, node, noop.Index)
	}
}

// compareLogs compares the logs of all running nodes up to an index that each of them has applied.
func (w *world) compareLogs(applied uint64) {
	terms := map[uint64]uint64{}
	for _, m := range w.machines {
		log := m.disk.openedLog()
		first, err := log.FirstIndex()
		for index := first; err == nil && index > 0 && index <= applied; index++ {
			var e raft.Log
			if log.GetLog(index, &e) != nil { // it was trimmed meanwhile
				continue
			}
			if term, known := terms[index]; known && term != e.Term {
				w.violation("the committed entry %d has term %d on %s, and term %d on another node", index, e.Term, m.name, term)
				return
			}
			terms[index] = e.Term
		}
	}
}
