package group

import (
	"cmp"
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// A voter that stops keeps its vote, because it usually returns. But when a cluster is scaled down, several voters may
// stop for good before the autopilot has replaced the first, and the quorum would be lost. So a server that is about to
// stop asks the leader to check that a majority of the voters will keep running. If too few will, the leader gives
// votes to spares (running servers without a vote).

// methodSecureQuorum is the request with which a stopping server asks the leader to make sure that a majority of the
// voters keeps running; see Voters.SecureQuorum.
var methodSecureQuorum = peer.Method[*wire.VotesReq, *wire.VotesResp]{Name: "secure_quorum", ServedBy: peer.NodeOfOwnCell}

// SecureQuorum keeps the shutdown of this server from costing the group its quorum. It asks the leader to give the
// votes of dead or stopping voters to running non-voters, until a majority of the voters is running and not stopping.
// It also returns nil if no non-voter is available.
//
// Call SecureQuorum only after Config.Stopping has begun to report true. If two servers stop at once, the leader then
// sees both as stopping in at least one of the two calls.
func (v *Voters) SecureQuorum(ctx context.Context) error {
	g := v.g
	for slices.ContainsFunc(g.Servers(), func(s Server) bool { return !s.Voter && g.SeemsAlive(s.ID) }) {
		err := v.requestSecureQuorum(ctx)
		if self, _ := g.Server(g.cfg.ID); err == nil || !self.Voter && wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY {
			return err // a spare waits only for a change, which may be its own promotion
		}
		if err := env.Sleep(ctx, g.cfg.Clock, g.cfg.Timings.Find); err != nil {
			return err
		}
	}
	return nil
}

func (v *Voters) requestSecureQuorum(ctx context.Context) error {
	if id, addr := v.g.Leader(); id != "" && id != v.g.cfg.ID {
		_, err := methodSecureQuorum.Call(ctx, v.g.cfg.Peers, addr, &wire.VotesReq{})
		return err
	}
	_, err := v.serveSecureQuorum(ctx, nil)
	return err
}

// serveSecureQuorum handles a SecureQuorum request on the leader. It gives the votes of dead or stopping voters to
// non-voters, one at a time, until a majority of the voters will keep running or no non-voter is left. It does nothing
// if Config.ReplaceAfter is negative.
func (v *Voters) serveSecureQuorum(ctx context.Context, _ *wire.VotesReq) (*wire.VotesResp, error) {
	for v.replaceAfter() >= 0 {
		switch {
		case v.g.LeaderTerm() == nil:
			_, leader := v.g.Leader()
			return nil, ErrNotLeader(leader)
		case v.changing.Load():
			return nil, wire.Errorf(wire.Code_CHANGE_UNDER_WAY, "the voters are changing: try again in a moment")
		}
		keepsQuorum, lost := v.Survey(ctx)
		if keepsQuorum || lost == "" {
			break
		}
		replacement, err := v.Replace(ctx, lost, "")
		if wire.CodeOf(err) == wire.Code_NO_TARGET && v.findSpares(ctx, lost).late == "" {
			break
		}
		if err != nil {
			return nil, err
		}
		v.g.cfg.Log.Warn(
			"a spare got the vote of a node that is down or stopping, because another voter stops too",
			"from", lost,
			"replacement", replacement,
		)
	}
	return &wire.VotesResp{}, nil
}

// Survey reports whether a majority of the voters responds and is not stopping. lost is the id of a voter that does not
// respond or, if all respond, of another voter that is stopping. It is "" if there is neither.
func (v *Voters) Survey(ctx context.Context) (keepsQuorum bool, lost string) {
	var voters, staying int
	var silent, stopping string
	for _, a := range v.g.requestStatuses(ctx) {
		switch {
		case !a.Voter:
			continue
		case a.ID == v.g.cfg.ID && v.g.cfg.Stopping():
		case a.err != nil:
			silent = a.ID
		case a.stopping:
			stopping = a.ID
		default:
			staying++
		}
		voters++
	}
	return staying > voters/2, cmp.Or(silent, stopping)
}
