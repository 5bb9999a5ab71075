package transport

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

var errCannotStand = wire.Errorf(wire.Code_UNAVAILABLE, "the server cannot stand for election now")

func (g *inboundGuard) handlePreVote(rpc raft.RPC, req *raft.RequestPreVoteRequest) {
	g.onPreVote(req)
	if g.mustYield != nil && g.mustYield(raft.ServerID(req.ID)) {
		rpc.Respond(&raft.RequestPreVoteResponse{Term: req.Term}, nil)
		return
	}
	g.admitNewVoter(&req.RPCHeader, raftlog.Position{Index: req.LastLogIndex, Term: req.LastLogTerm})
	g.deliver(rpc)
}

// handleVote delivers a vote request under the name of its candidacy.
func (g *inboundGuard) handleVote(rpc raft.RPC, req *raft.RequestVoteRequest) {
	nameCandidacy(req, "")
	g.running.Go(func() { // two copies wait for each other's pre-votes
		if g.copy.allows(asPreVote(req)) {
			g.admitNewVoter(&req.RPCHeader, raftlog.Position{Index: req.LastLogIndex, Term: req.LastLogTerm})
		} else {
			req.LastLogIndex, req.LastLogTerm = 0, 0 // raft takes the term, and denies the vote
		}
		g.deliver(rpc)
	})
}

// admitNewVoter lets a candidate with a longer log pass raft's check that it is a voter, which is all that raft uses the id
// for. A server that has missed the candidate's promotion would deny it, and be too far behind to win itself, so a live
// majority would elect nobody. The algorithm itself has no such check (Ongaro's thesis, section 4.1).
func (g *inboundGuard) admitNewVoter(candidate *raft.RPCHeader, log raftlog.Position) {
	if voters := g.voters(); len(voters) > 0 && !slices.Contains(voters, string(candidate.ID)) && g.isBehind(log) {
		candidate.ID = []byte(voters[0])
	}
}

// handleTimeoutNow checks a request to stand for election. The request has no term, so raft would obey one that is late or
// repeated, even as a leader or a candidate.
func (g *inboundGuard) handleTimeoutNow(rpc raft.RPC, req *raft.TimeoutNowRequest) {
	if !g.mayStand(raft.ServerID(req.ID)) {
		rpc.Respond(nil, errCannotStand)
		return
	}
	g.deliver(rpc)
}
