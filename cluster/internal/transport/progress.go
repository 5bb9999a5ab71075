package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// progress remembers the last index of each follower's log and the time of its last response, which raft does not expose.
type progress struct {
	pacer *followerPacer // is notified of each acknowledgement

	mu   sync.Mutex
	last map[raft.ServerID]response
}

type response struct {
	index uint64
	at    time.Time
}

// record handles a follower's response. It does nothing if p is nil.
func (p *progress) record(from raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if p == nil {
		return
	}
	last := resp.LastLog // from before the request's entries were appended
	if resp.Success {
		last = max(last, lastIndex(req))
		p.pacer.recordSuccess(from, req)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last[from] = response{last, time.Now()}
}

// FollowerIndex returns the last index of a server's log, according to its latest response to this
// server as the leader. It returns 0 if there was no response.
func (t *Transport) FollowerIndex(id raft.ServerID) uint64 {
	t.progress.mu.Lock()
	defer t.progress.mu.Unlock()
	return t.progress.last[id].index
}

// LastResponse returns when a server last responded to this server as the leader, or the zero time.
func (t *Transport) LastResponse(id raft.ServerID) time.Time {
	t.progress.mu.Lock()
	defer t.progress.mu.Unlock()
	return t.progress.last[id].at
}
