package transport

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

const (
	// sparePause is the time between two requests with entries to a spare follower.
	sparePause = 10 * time.Millisecond
	// A pause ends early when the follower lacks backlogEntries or backlogBytes. The backlog then
	// still fits into one request: raft sends a second request only with the next entry.
	backlogEntries = MaxAppendEntries / 2
	backlogBytes   = appendBytesMax / 8
)

// followerPacer batches the entries for spare followers, which saves them and the leader most of their
// system calls and syncs. A follower is spare if it has no vote, or if enough other voters for a
// commit have acknowledged more entries, or the same entries earlier.
//
// After a request to a spare follower, the pacer pauses raft's goroutine for that follower. The next
// request then carries all entries of the pause. If another follower becomes slow or stops, the
// spare follower overtakes it with that request, and is no longer spare. So such a fault delays one
// commit by at most sparePause. The pacer never changes a request or a response.
type followerPacer struct {
	clock  env.Clock
	voters func() []string // ids, including the leader's

	mu       sync.Mutex
	term     uint64
	ranking  []acknowledgement // of term; the highest index first, and of equal indexes the earliest
	pauses   map[raft.ServerID]*pause
	resumeAt time.Duration // no pause begins before this time
}

// acknowledgement is the last entry that a follower has acknowledged.
type acknowledgement struct {
	from  raft.ServerID
	index uint64
}

// pause is the wait of one follower's goroutine.
type pause struct {
	sent  uint64 // the last index that the follower was sent
	bytes int    // of the last request, and of the entries that other followers have acknowledged since
	end   func() // may be called repeatedly
}

func newFollowerPacer(clock env.Clock, voters func() []string) *followerPacer {
	return &followerPacer{clock: clock, voters: voters, resumeAt: clock.Now(), pauses: map[raft.ServerID]*pause{}}
}

// recordSuccess ranks a follower that has acknowledged req, and ends the pauses that are no longer
// allowed.
func (p *followerPacer) recordSuccess(from raft.ServerID, req *raft.AppendEntriesRequest) {
	index := lastIndex(req)
	if index == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if req.Term < p.term {
		return
	}
	if req.Term > p.term {
		p.term, p.ranking = req.Term, nil
	}
	isNew := len(p.ranking) == 0 || index > p.ranking[0].index
	p.ranking = slices.DeleteFunc(p.ranking, func(a acknowledgement) bool { return a.from == from })
	rank := 0
	for rank < len(p.ranking) && p.ranking[rank].index >= index {
		rank++
	}
	p.ranking = slices.Insert(p.ranking, rank, acknowledgement{from, index})
	for id, w := range p.pauses {
		if isNew && index > w.sent {
			w.bytes += entryBytes(req)
		}
		if p.hasBacklog(w) || id == from && !p.isSpare(id) {
			w.end()
		}
	}
}

// isSpare reports whether commits do not need a follower. The caller holds the lock.
func (p *followerPacer) isSpare(id raft.ServerID) bool {
	voters := p.voters()
	if !slices.Contains(voters, string(id)) {
		return true
	}
	ahead := 0
	for _, a := range p.ranking {
		if a.from == id {
			break
		}
		if slices.Contains(voters, string(a.from)) {
			ahead++
		}
	}
	return ahead >= len(voters)/2 // with the leader, a majority
}

// hasBacklog reports whether a follower lacks too much for a pause. The caller holds the lock.
func (p *followerPacer) hasBacklog(w *pause) bool {
	return w.bytes >= backlogBytes || len(p.ranking) > 0 && p.ranking[0].index >= w.sent+backlogEntries
}

// pauseIfSpare blocks for up to sparePause after req was sent to a follower.
func (p *followerPacer) pauseIfSpare(to raft.ServerID, req *raft.AppendEntriesRequest) {
	w := pause{sent: lastIndex(req), bytes: entryBytes(req)}
	p.mu.Lock()
	if w.sent == 0 || req.Term != p.term || p.clock.Now() < p.resumeAt || p.hasBacklog(&w) || !p.isSpare(to) {
		p.mu.Unlock()
		return
	}
	ended := make(chan struct{})
	w.end = sync.OnceFunc(func() { close(ended) })
	p.pauses[to] = &w
	p.mu.Unlock()

	timer := p.clock.AfterFunc(sparePause, w.end)
	<-ended
	timer.Stop()
	p.mu.Lock()
	delete(p.pauses, to)
	p.mu.Unlock()
}

// suspend ends all pauses, and allows no new pause for sparePause.
func (p *followerPacer) suspend() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resumeAt = p.clock.Now() + sparePause
	for _, w := range p.pauses {
		w.end()
	}
}

// Expedite sends all followers their pending entries at once, and the entries of the next
// milliseconds, too. Otherwise followers that commits do not need get entries in batches.
func (t *Transport) Expedite() { t.progress.pacer.suspend() }

// entryBytes returns the size of the entries of req.
func entryBytes(req *raft.AppendEntriesRequest) (n int) {
	for _, e := range req.Entries {
		n += len(e.Data)
	}
	return n
}

// pacedTransport applies a pacer to pipelines. Raft uses no pipeline for a follower that has just
// failed or rejected a request.
type pacedTransport struct {
	raftNetwork
	pacer *followerPacer
}

func (t pacedTransport) AppendEntriesPipeline(to raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	pipeline, err := t.raftNetwork.AppendEntriesPipeline(to, addr)
	if err != nil {
		return nil, err
	}
	return pacedPipeline{pipeline, to, t.pacer}, nil
}

type pacedPipeline struct {
	raft.AppendPipeline
	to    raft.ServerID
	pacer *followerPacer
}

func (p pacedPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	future, err := p.AppendPipeline.AppendEntries(req, resp)
	if err == nil {
		p.pacer.pauseIfSpare(p.to, req)
	}
	return future, err
}
