package cluster

import (
	"context"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodVotes asks the leader how many voters the cluster lacks, and how many of those vacancies it is about to fill.
var methodVotes = peer.Method[*wire.VotesReq, *wire.VotesResp]{Name: "votes", ServedBy: peer.NodeOfOwnCell}

// Votes counts the voters that the cluster lacks.
type Votes struct {
	// Pending counts vacancies for which a server is available but not yet
	// promoted. The cluster may lose its quorum with the next server that stops.
	Pending int
	// Missing counts the vacancies that no server is available to fill. Only voters that the cluster once had count,
	// and only up to a total of VotersMin.
	Missing int
}

// RequestVoteCount asks the leader how many voters the cluster lacks. It returns NOT_LEADER if there is no leader.
func (c *Cluster) RequestVoteCount(ctx context.Context) (Votes, error) {
	resp, err := c.requestVotes(ctx)
	return Votes{int(resp.GetPending()), int(resp.GetMissing())}, err
}

// VotersMissing returns how many voters the cluster lacks according to this
// node's Raft configuration, including pending promotions. It sends no request.
func (c *Cluster) VotersMissing() int { return c.missingVotes(c.group.Voters().Count()) }

// missingVotes returns how many voters the cluster has lost, given its present number of voters. Only losses below
// VotersMin count: a cluster that has shrunk from five voters to two misses one, unless its target is lower.
func (c *Cluster) missingVotes(voters int) int {
	had := max(c.cfg.Expect, c.record.VoterCount())
	target := wire.TuningSource(c.fsm.Tuning).TargetVoters(c.cfg.TargetVoters)
	return max(min(had, target, VotersMin)-voters, 0)
}

func (c *Cluster) requestVotes(ctx context.Context) (*wire.VotesResp, error) {
	if c.group.LeaderTerm() != nil {
		return c.group.Voters().CountVotes(ctx, c.missingVotes), nil
	}
	_, addr := c.Leader()
	if addr == "" || addr == c.cfg.Advertise {
		return nil, group.ErrNotLeader("")
	}
	return methodVotes.Call(ctx, c.cfg.Peers, addr, &wire.VotesReq{})
}

func (c *Cluster) serveVotes(ctx context.Context, _ *wire.VotesReq) (*wire.VotesResp, error) {
	if c.group.LeaderTerm() == nil {
		_, leader := c.Leader()
		return nil, group.ErrNotLeader(leader)
	}
	return c.group.Voters().CountVotes(ctx, c.missingVotes), nil
}

// expectsPromotion reports whether this node is a non-voter that the leader should soon make a voter, judging by the
// leader's response v. That is so if the cluster has too few voters, or if this node is new and some voter does not
// respond.
func (c *Cluster) expectsPromotion(v *wire.VotesResp) bool {
	s, err := c.group.Server(c.cfg.ID)
	if err != nil || s.Voter || !c.cfg.Voter || c.declines.Load() {
		return false
	}
	return v.GetOpen() > 0 || v.GetSilent() > 0 && !c.hadState
}

// awaitPendingPromotions runs once after the start. It waits until no server is about to become a voter, and this node
// has applied all entries committed until then, and sets c.complete. Until then Faults reports votes_pending, so that a
// rolling restart does not stop the next node while the cluster is short of voters.
func (c *Cluster) awaitPendingPromotions(ctx context.Context) {
	for {
		v, err := c.requestVotes(ctx)
		if err == nil && v.GetPending() == 0 && !c.expectsPromotion(v) && c.inConfiguration() && c.Barrier(ctx) == nil {
			c.complete.Store(true)
			return
		}
		if env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find) != nil {
			return
		}
	}
}

// DeclinePromotion sets whether this node refuses to become a voter, because it is about to
// stop.
func (c *Cluster) DeclinePromotion(decline bool) { c.declines.Store(decline) }

// AwaitVoterChange is called before this node stops. If this node is a voter, it blocks while another server is about
// to become a voter, because that change may need this node for a quorum. It returns an error if no leader responds.
//
// After DeclinePromotion(true), it first asks the leader to move votes to running servers, if the cluster would
// otherwise lose its quorum with this node; see [group.Voters.SecureQuorum].
func (c *Cluster) AwaitVoterChange(ctx context.Context) error {
	if c.declines.Load() {
		if err := c.group.Voters().SecureQuorum(ctx); err != nil {
			return err
		}
	}
	for c.hasSpares() {
		if v, err := c.RequestVoteCount(ctx); err != nil || v.Pending == 0 {
			return err
		}
		if err := env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find); err != nil {
			return err
		}
	}
	return nil
}

// KeepsQuorum asks the voters, and reports whether a majority of them runs and is not stopping.
func (c *Cluster) KeepsQuorum(ctx context.Context) bool {
	keeps, _ := c.group.Voters().Survey(ctx)
	return keeps
}

// HandOver is TransferLeadership for a leader that leaves its cluster. If no other node votes, one gets a vote first.
func (c *Cluster) HandOver(ctx context.Context) error {
	if err := c.group.Voters().PromoteSuccessor(ctx); err != nil {
		return err
	}
	return c.TransferLeadership(ctx)
}

// hasSpares reports whether this node is a voter and the configuration has a
// non-voter.
func (c *Cluster) hasSpares() (spares bool) {
	votes := false
	for _, s := range c.Servers() {
		votes = votes || s.Voter && s.ID == c.cfg.ID
		spares = spares || !s.Voter
	}
	return votes && spares
}

// MarkDirAsLeft marks the data directory as belonging to a node that has left, so
// that a later start on it fails. Call it once the node is out of the
// configuration.
func (c *Cluster) MarkDirAsLeft() error { return c.record.SetLeft() }
