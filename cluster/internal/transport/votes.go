package transport

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

// voteRetrier retries vote requests that fail on a broken connection. Raft
// pools idle connections, which are stale after the peer has restarted, and
// counts a failed request as a denied vote. The election would then be lost,
// especially after a rolling restart. Vote and pre-vote requests are
// idempotent.
type voteRetrier struct {
	raftNetwork
	clock env.Clock
	limit time.Duration // no retries after this time
}

func (t voteRetrier) RequestVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	return t.retry(func() error {
		*resp = raft.RequestVoteResponse{}
		return t.raftNetwork.RequestVote(to, addr, req, resp)
	})
}

func (t voteRetrier) RequestPreVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	return t.retry(func() error {
		*resp = raft.RequestPreVoteResponse{}
		return t.raftNetwork.RequestPreVote(to, addr, req, resp)
	})
}

// TimeoutNow is retried too. A server starts an early election by sending it to itself, and an isolation has closed that
// connection like all others. The receiver refuses a duplicate.
func (t voteRetrier) TimeoutNow(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse,
) error {
	return t.retry(func() error { return t.raftNetwork.TimeoutNow(to, addr, req, resp) })
}

// retry calls send until it succeeds, all pooled connections are used up, or
// the time limit has passed.
func (t voteRetrier) retry(send func() error) (err error) {
	began := t.clock.Now()
	for range connsKept + 1 {
		if err = send(); err == nil || t.clock.Now()-began > t.limit {
			return err
		}
	}
	return err
}
