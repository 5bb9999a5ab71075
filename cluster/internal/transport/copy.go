package transport

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// A server that runs on a copy of its files may lack entries that it has acknowledged, so its own log does not show whether
// a candidate has all committed entries. But each of those is also in the log of another voter. So a copy supports a
// candidate, itself included, only if all other voters would: it sends them the candidate's request as a pre-vote. That
// binds none of them, and compares the logs by raft's own rule.

// copyCheck decides which candidates a server may support.
type copyCheck struct {
	network raft.WithPreVote
	isCopy  func() bool
	members func() Members
	voters  func() []string
}

// allows reports whether this server may support the candidate of req. For a copy, it waits for all other voters.
func (c copyCheck) allows(req *raft.RequestPreVoteRequest) bool {
	if !c.isCopy() {
		return true
	}
	var requests sync.WaitGroup
	var denied atomic.Bool
	self := c.members().Self
	for _, id := range c.voters() {
		if id == self || id == string(req.ID) {
			continue
		}
		requests.Go(func() {
			var resp raft.RequestPreVoteResponse
			if to := raft.ServerID(id); c.network.RequestPreVote(to, Address(to), req, &resp) != nil || !resp.Granted {
				denied.Store(true)
			}
		})
	}
	requests.Wait()
	return !denied.Load()
}

func asPreVote(req *raft.RequestVoteRequest) *raft.RequestPreVoteRequest {
	return &raft.RequestPreVoteRequest{
		RPCHeader:    req.RPCHeader,
		Term:         req.Term,
		LastLogIndex: req.LastLogIndex,
		LastLogTerm:  req.LastLogTerm,
	}
}

// copyCandidate keeps a copy from counting the votes that it gets, unless it may vote for itself.
type copyCandidate struct {
	raftNetwork
	check copyCheck
}

func (t copyCandidate) RequestVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	err := t.raftNetwork.RequestVote(to, addr, req, resp)
	resp.Granted = resp.Granted && t.check.allows(asPreVote(req))
	return err
}

func (t copyCandidate) RequestPreVote(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	err := t.raftNetwork.RequestPreVote(to, addr, req, resp)
	resp.Granted = resp.Granted && t.check.allows(req)
	return err
}
