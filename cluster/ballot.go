package cluster

import (
	"context"
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// methodVotes asks the leader how the cluster's votes stand.
const methodVotes = "votes"

// Votes is how the votes of a cluster stand.
type Votes struct {
	// Pending votes have a server that can take them, and have not been given to it yet.
	// The cluster may lose its quorum with the next server that stops.
	Pending int
	// Missing votes have no server: the cluster has fewer voters than it had,
	// and fewer than VotersMin.
	Missing int
}

// Votes asks the leader how the votes stand. NOT_LEADER: there is no leader.
func (c *Cluster) Votes(ctx context.Context) (Votes, error) {
	resp, err := c.askVotes(ctx)
	return Votes{int(resp.GetPending()), int(resp.GetMissing())}, err
}

// VotersMissing returns how many votes no server has, as this node knows. Some of them may be
// on their way to one. It asks no other node.
func (c *Cluster) VotersMissing() int { return c.lacking(c.voters()) }

// lacking returns how many votes a cluster with so many voters has lost.
func (c *Cluster) lacking(voters int) int {
	had := max(c.cfg.Expect, c.record.voters())
	return max(min(had, VotersMin)-voters, 0)
}

func (c *Cluster) askVotes(ctx context.Context) (*wire.VotesResp, error) {
	if c.current() != nil {
		return c.countVotes(ctx), nil
	}
	_, addr := c.Leader()
	if addr == "" || addr == c.cfg.Advertise {
		return nil, errNotLeader("")
	}
	resp := &wire.VotesResp{}
	err := peer.Invoke(ctx, c.cfg.Peers, addr, methodVotes, &wire.VotesReq{}, resp)
	if wire.CodeOf(err) == wire.Code_UNKNOWN_METHOD {
		return resp, nil // the leader is of an earlier version
	}
	return resp, err
}

func (c *Cluster) serveVotes(ctx context.Context, _ peer.Caller, _ *wire.VotesReq) (*wire.VotesResp, error) {
	if c.current() == nil {
		_, leader := c.Leader()
		return nil, errNotLeader(leader)
	}
	return c.countVotes(ctx), nil
}

// countVotes asks the other servers. A change that is under way counts as a pending vote.
func (c *Cluster) countVotes(ctx context.Context) *wire.VotesResp {
	if c.shifting.Load() {
		return &wire.VotesResp{Pending: 1}
	}
	answers := c.askServers(ctx)
	voters, silent, able, fresh := 0, 0, 0, 0
	for _, a := range answers {
		switch {
		case a.Voter:
			voters++
			if a.err != nil {
				silent++
			}
		case a.err != nil && c.alive(a.ID): // it is slow
			able++
		case a.err == nil && a.willing:
			able++
			if a.fresh {
				fresh++
			}
		}
	}
	if c.cfg.ReplaceAfter < 0 {
		silent = 0
	}
	open := max(c.wantedVoters()-voters, 0)
	pending := max(min(open, able), min(silent, fresh))
	return &wire.VotesResp{
		Pending: uint32(pending), Missing: uint32(max(c.lacking(voters)-pending, 0)),
		Open: uint32(open), Silent: uint32(silent),
	}
}

// expectsVote reports whether this node should get one of the votes that v says are to be
// given. A new node takes over from a voter that does not answer.
func (c *Cluster) expectsVote(v *wire.VotesResp) bool {
	s, err := c.server(c.cfg.ID)
	if err != nil || s.Voter || !c.cfg.Voter || c.declines.Load() {
		return false
	}
	return v.GetOpen() > 0 || v.GetSilent() > 0 && !c.hadState
}

// serverAnswer is what a server said when it was asked, or why it did not.
type serverAnswer struct {
	Server
	wouldVote
	err error
}

// askServers asks all servers at once, except those that gossip holds for dead. A server
// has the time of two heartbeats to answer. This node's own answer is that it votes.
func (c *Cluster) askServers(ctx context.Context) []serverAnswer {
	ctx, cancel := context.WithTimeout(ctx, 2*c.cfg.Timings.Heartbeat)
	defer cancel()
	var out []serverAnswer
	for _, s := range c.Servers() {
		out = append(out, serverAnswer{Server: s})
	}
	var wg sync.WaitGroup
	for i := range out {
		a := &out[i]
		switch {
		case a.ID == c.cfg.ID:
		case c.dead(a.ID):
			a.err = transport.ErrAway
		default:
			wg.Go(func() { a.wouldVote, a.err = c.askServer(ctx, a.Server) })
		}
	}
	wg.Wait()
	return out
}

// awaitVotes blocks until no vote is pending, and this node has all that was committed
// until then: from then on another server may be stopped. Faults reports that this is
// not so yet.
func (c *Cluster) awaitVotes(ctx context.Context) {
	for {
		v, err := c.askVotes(ctx)
		if err == nil && v.GetPending() == 0 && !c.expectsVote(v) && c.placed() && c.Barrier(ctx) == nil {
			c.complete.Store(true)
			return
		}
		if env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find) != nil {
			return
		}
	}
}

// DeclineVotes has this node take no vote from now on, because it is about to stop, or
// again take one.
func (c *Cluster) DeclineVotes(decline bool) { c.declines.Store(decline) }

// AwaitHandover blocks while a vote is pending, so that this node does not stop in the
// middle of a change of the voters: it might be needed for a quorum. It returns when there
// is no leader, too.
func (c *Cluster) AwaitHandover(ctx context.Context) error {
	for c.hasSpares() {
		if v, err := c.Votes(ctx); err != nil || v.Pending == 0 {
			return err
		}
		if err := env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find); err != nil {
			return err
		}
	}
	return nil
}

// hasSpares reports whether a server without a vote is in the configuration, and this
// one votes.
func (c *Cluster) hasSpares() (spares bool) {
	votes := false
	for _, s := range c.Servers() {
		votes = votes || s.Voter && s.ID == c.cfg.ID
		spares = spares || !s.Voter
	}
	return votes && spares
}
