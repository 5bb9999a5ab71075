package cluster

import (
	"context"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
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
func (c *Cluster) VotersMissing() int { return c.lacking(c.group.Voters().Count()) }

// lacking returns how many votes a cluster with so many voters has lost.
func (c *Cluster) lacking(voters int) int {
	had := max(c.cfg.Expect, c.record.voters())
	return max(min(had, VotersMin)-voters, 0)
}

func (c *Cluster) askVotes(ctx context.Context) (*wire.VotesResp, error) {
	if c.group.Current() != nil {
		return c.group.Voters().CountVotes(ctx, c.lacking), nil
	}
	_, addr := c.Leader()
	if addr == "" || addr == c.cfg.Advertise {
		return nil, group.ErrNotLeader("")
	}
	resp := &wire.VotesResp{}
	err := peer.Invoke(ctx, c.cfg.Peers, addr, methodVotes, &wire.VotesReq{}, resp)
	if wire.CodeOf(err) == wire.Code_UNKNOWN_METHOD {
		return resp, nil // the leader is of an earlier version
	}
	return resp, err
}

func (c *Cluster) serveVotes(ctx context.Context, _ peer.Caller, _ *wire.VotesReq) (*wire.VotesResp, error) {
	if c.group.Current() == nil {
		_, leader := c.Leader()
		return nil, group.ErrNotLeader(leader)
	}
	return c.group.Voters().CountVotes(ctx, c.lacking), nil
}

// expectsVote reports whether this node should get one of the votes that v says are to be
// given. A new node takes over from a voter that does not answer.
func (c *Cluster) expectsVote(v *wire.VotesResp) bool {
	s, err := c.group.Server(c.cfg.ID)
	if err != nil || s.Voter || !c.cfg.Voter || c.declines.Load() {
		return false
	}
	return v.GetOpen() > 0 || v.GetSilent() > 0 && !c.hadState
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

// SetLeft makes this node's data directory unusable: a start on it fails with
// the reason. Call it once the node is out of the configuration.
func (c *Cluster) SetLeft() error { return c.record.setLeft() }
