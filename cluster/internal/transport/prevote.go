package transport

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

// preVoteRepeater keeps an election fast when the followers' logs differ, as they do under load (see
// followerPacer).
//
// A follower denies pre-votes until its own timeout for the lost leader expires. So normally the
// follower with the later timeout wins. If its log is shorter it cannot win, and the other follower
// would try again only after its election timeout. So a denied request is held, and sent again when
// the denying server requests a pre-vote with a shorter log. Pre-votes bind no server.
type preVoteRepeater struct {
	raftNetwork
	ctx   context.Context // cancels held requests
	clock env.Clock
	limit time.Duration // how long a request is held

	mu      sync.Mutex
	pending map[raft.ServerID]*pendingPreVote // the newest request to each server
}

type pendingPreVote struct {
	req    *raft.RequestPreVoteRequest
	repeat chan struct{} // closed if the request should be sent again
}

func (t *preVoteRepeater) RequestPreVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	p := &pendingPreVote{req, make(chan struct{})}
	t.mu.Lock()
	t.pending[to] = p
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.pending[to] == p {
			delete(t.pending, to)
		}
	}()
	if err := t.raftNetwork.RequestPreVote(to, addr, req, resp); err != nil || resp.Granted || resp.Term > req.Term {
		return err
	}
	expired := make(chan struct{})
	defer t.clock.AfterFunc(t.limit, func() { close(expired) }).Stop()
	select {
	case <-p.repeat:
		return t.raftNetwork.RequestPreVote(to, addr, req, resp)
	case <-expired:
	case <-t.ctx.Done():
	}
	return nil
}

// observePreVote is called with each inbound pre-vote request.
func (t *preVoteRepeater) observePreVote(theirs *raft.RequestPreVoteRequest) {
	from := raft.ServerID(theirs.ID)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.pending[from]; p != nil && hasShorterLog(theirs, p.req) {
		close(p.repeat)
		delete(t.pending, from)
	}
}

func hasShorterLog(a, b *raft.RequestPreVoteRequest) bool {
	return a.LastLogTerm < b.LastLogTerm || a.LastLogTerm == b.LastLogTerm && a.LastLogIndex < b.LastLogIndex
}
