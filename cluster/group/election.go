package group

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

// A follower waits for half a second or more before it takes its leader for dead. If
// it knows that the leader's process has ended, an election can begin at once, as
// after a transfer of leadership: raft then skips the pre-vote, and the others vote
// though they have heard their leader a moment ago.
//
// Two candidates at once may split the votes, and then all wait. So the voters agree on
// one: that with the longest log, which all others can vote for, and of several the one
// with the lowest id. The others stand only if it has not been elected after a while.

// electionStepDivisor divides the heartbeat timeout. A voter has that long to report its last index,
// and as long to be elected before the next voter starts an election.
const electionStepDivisor = 4

// ServerEnded reports that the process of server id has ended. If it was the leader, this
// node starts an election or waits for a better candidate. It does not block.
func (g *Group) ServerEnded(id string) {
	g.Spawn(func() {
		if leader, _ := g.Leader(); leader != id {
			return
		}
		// A vote may fail, because the leader's last entries arrived here and not at the
		// candidate. Then there is no leader, and it is the next one's turn.
		for turn := g.turn(id); g.NeedsElection(id); turn-- {
			if turn <= 0 {
				g.startElection()
				return
			}
			if env.Sleep(g.ctx, g.cfg.Clock, g.cfg.Timings.Heartbeat/electionStepDivisor) != nil {
				return
			}
		}
	})
}

// NeedsElection reports whether this node is a voting follower that knows no leader other
// than the server ended.
func (g *Group) NeedsElection(ended string) bool {
	leader, _ := g.Leader()
	s, err := g.Server(g.cfg.ID)
	return (leader == "" || leader == ended) && err == nil && s.Voter && g.raft.State() == raft.Follower
}

// turn returns how many voters should start an election before this node.
func (g *Group) turn(ended string) (before int) {
	ctx, cancel := context.WithTimeout(g.ctx, g.cfg.Timings.Heartbeat/electionStepDivisor)
	defer cancel()
	var others []Server
	for _, s := range g.Servers() {
		if s.Voter && s.ID != g.cfg.ID && s.ID != ended && !g.Dead(s.ID) {
			others = append(others, s)
		}
	}
	// Entries of the leader may still arrive. So that two voters never both take their own
	// log for the longer one, each looks at its own before it asks.
	own := g.LastIndex()
	last := make(chan bool, len(others))
	for _, s := range others {
		if !g.Spawn(func() {
			resp, err := g.cfg.Find(ctx, s.Addr)
			last <- err == nil && resp.GetNode() == s.ID && (resp.GetLast() > own || resp.GetLast() == own && s.ID < g.cfg.ID)
		}) {
			return 0
		}
	}
	for range others {
		if <-last {
			before++
		}
	}
	return before
}

// startElection starts an election with this node as candidate.
func (g *Group) startElection() {
	g.cfg.Log.Info("the leader's process has ended: standing for election")
	self, addr := raft.ServerID(g.cfg.ID), raft.ServerAddress(g.cfg.Advertise)
	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self), Addr: []byte(addr)}}
	if err := g.trans.TimeoutNow(self, addr, req, &raft.TimeoutNowResponse{}); err != nil {
		g.cfg.Log.Warn("this node could not stand for election", "err", err)
	}
}
