package group

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
)

// A follower waits for half a second or more before it presumes its leader
// dead. If it knows that the leader's process has ended, it can start an
// election at once, as after a leadership transfer: Raft then skips the
// pre-vote, and the other voters grant their votes despite recent contact with
// the leader.
//
// Two simultaneous candidates may split the vote, and then all must wait. So
// the voters agree on one candidate: the voter with the longest log, which all
// can vote for, and on a tie the lowest id. The other voters start an election
// only if it has not been elected after a while.

// electionStepDivisor sets the timeouts of an early election, which voters start when they know that the leader is
// gone. Each step may take Timings.Heartbeat/electionStepDivisor: a request to the other voters, or one candidate's
// attempt to be elected before the next voter tries.
const electionStepDivisor = 4

// ReportServerEnded tells the group that the process of the server with the given id has ended. If that server was the
// leader, the voters elect another without waiting for Raft's timeout: this node starts an election, or first gives
// voters with longer logs the chance. ReportServerEnded does not block.
func (g *Group) ReportServerEnded(id string) {
	g.GoUnlessClosing(func() {
		if leader, _ := g.Leader(); leader != id {
			return
		}
		g.replaceLeader(id, "the leader's process has ended", g.NeedsElection)
	})
}

// lateLeader records that a majority has found the leader of a term late.
type lateLeader struct {
	id   string
	term uint64
	// until is when Raft's own timeouts have given the other voters a second chance to be elected.
	until time.Duration
}

// replaceLateLeader takes part in an early election to replace the given leader of the given term, unless this server
// does so already. It does not block.
func (g *Group) replaceLateLeader(id string, term uint64) {
	now, last := g.cfg.Clock.Now(), g.late.Load()
	// The first candidate may have raised the term already.
	if g.raft.CurrentTerm() > term+1 || last != nil && last.term >= term && now < last.until {
		return
	}
	if g.NeedsElection(id) && g.late.CompareAndSwap(last, &lateLeader{id, term, now + 3*g.raftTimings().Election}) {
		g.GoUnlessClosing(func() { g.replaceLeader(id, "a prompt majority finds the leader late", g.NeedsElection) })
	}
}

// mustYield reports whether a candidate has just been replaced for being late. Its log is often the longest, so it would
// win if the early election failed. It yields only for a time, because it may become the only voter that can win.
func (g *Group) mustYield(candidate raft.ServerID) bool {
	late := g.late.Load()
	return late != nil && late.id == string(candidate) && g.cfg.Clock.Now() < late.until
}

// replaceLeader starts an early election to replace the lost leader with the given id. To avoid a split vote, it first
// waits a short time for each voter that is a better candidate (see electionRank). It gives up as soon as isNeeded(id)
// returns false, for example because another voter has been elected. The string why is logged as the reason.
func (g *Group) replaceLeader(id, why string, isNeeded func(id string) bool) {
	if g.mayBeStale.Load() { // see mayStand
		return
	}
	// An election may fail because the leader's last entries reached this node
	// and not the candidate. Then there is no leader, and it is the next
	// voter's turn.
	for turn, first := g.electionRank(id), true; isNeeded(id); first = false {
		if turn <= 0 {
			g.startElection(why)
			return
		}
		if env.Sleep(g.ctx, g.cfg.Clock, g.cfg.Timings.Heartbeat/electionStepDivisor) != nil {
			return
		}
		// While those entries arrived, two voters may each have ranked the other first. Both
		// would stand now and split the vote, so they compare their final logs.
		turn--
		if first && isNeeded(id) {
			turn = g.electionRank(id)
		}
	}
}

// NeedsElection reports whether this node may stand for election to replace a lost leader, whose id is the argument.
// That is so if this node is a voter in the follower state, and knows either no leader or only the lost leader.
func (g *Group) NeedsElection(ended string) bool {
	leader, _ := g.Leader()
	s, err := g.Server(g.cfg.ID)
	return (leader == "" || leader == ended) && err == nil && s.Voter && g.raft.State() == raft.Follower
}

// mayStand reports whether this node starts an election without a pre-vote, at its own request or at that of its leader. A
// copy never does, because it may be unable to win. Nor does the copy of a single voter: if its cluster has grown since,
// the leader then reaches it before Raft's timeout lets it elect itself.
func (g *Group) mayStand(asker raft.ServerID) bool {
	leader := string(asker)
	if leader == g.cfg.ID {
		leader, _ = g.Leader() // replaceLeader has found that one lost
	}
	return g.NeedsElection(leader) && !g.mayBeStale.Load()
}

// isBehind reports whether a log that ends at the given position is more up to date than this node's.
func (g *Group) isBehind(other raftlog.Position) bool {
	var last raft.Log
	if g.log.GetLog(g.LastIndex(), &last) != nil {
		return false
	}
	return other.Term > last.Term || other.Term == last.Term && other.Index > last.Index
}

// electionRank asks the other voters for their last log index, and returns how many are better candidates than this
// node: their log is longer, or as long and their id is lower. The argument is the id of the lost leader, which is not
// asked. Copies, and voters that do not respond, are not counted. A voter that is out of contact comes last.
func (g *Group) electionRank(ended string) (before int) {
	ctx, cancel := context.WithTimeout(g.ctx, g.cfg.Timings.Heartbeat/electionStepDivisor)
	defer cancel()
	others := g.rivals(ended)
	if g.IsOutOfContact() {
		return len(others)
	}
	// The leader's entries may still arrive. Each voter reads its own last index
	// before it requests the others', so that two voters never both consider
	// their own log the longer.
	own := g.LastIndex()
	last := make(chan bool, len(others))
	for _, s := range others {
		if !g.GoUnlessClosing(func() {
			resp, err := g.cfg.Find(ctx, s.Addr)
			canLead := err == nil && resp.GetNode() == s.ID && !resp.GetOutOfContact() && !resp.GetCopy()
			last <- canLead && (resp.GetLast() > own || resp.GetLast() == own && s.ID < g.cfg.ID)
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

// rivals returns the voters with which this node compares its log before it stands to replace the lost leader with the
// given id. Voters that gossip considers dead are left out, so that the election does not wait for them, but only if
// the rest are a majority. Otherwise this node can win only if gossip is wrong, as it may be about a voter that has
// just returned, and that voter denies its vote to a shorter log.
func (g *Group) rivals(ended string) []Server {
	voters := slices.DeleteFunc(g.Servers(), func(s Server) bool { return !s.Voter })
	var others, alive []Server
	for _, s := range voters {
		if s.ID == g.cfg.ID || s.ID == ended {
			continue
		}
		others = append(others, s)
		if !g.SeemsDead(s.ID) {
			alive = append(alive, s)
		}
	}
	if 1+len(alive) > len(voters)/2 {
		return alive
	}
	return others
}

// ElectFounder spares a group that this node has just formed alone the wait for Raft's timeout. It does not block.
func (g *Group) ElectFounder() {
	g.GoUnlessClosing(func() { g.startElection("this node is the only voter of a new group") })
}

// startElection starts an election with this node as candidate.
func (g *Group) startElection(why string) {
	g.cfg.Log.Info(why + ": standing for election")
	self, addr := raft.ServerID(g.cfg.ID), raft.ServerAddress(g.cfg.Advertise)
	req := &raft.TimeoutNowRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self), Addr: []byte(addr)},
	}
	if err := g.trans.TimeoutNow(self, addr, req, &raft.TimeoutNowResponse{}); err != nil {
		g.cfg.Log.Warn("this node could not stand for election", "err", err)
	}
}
