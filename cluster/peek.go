package cluster

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// methodPeek asks the leader for its applied log position and for the owner of a session; see Cluster.Peek.
var methodPeek = peer.Method[*wire.PeekReq, *wire.MarkerResp]{Name: "peek", ServedBy: peer.NodeOfOwnCell}

// Peek asks the leader where a session is: who owns it, or why it does not exist. The answer comes from a state that
// has all entries committed before the call, and index is that state's log index. Peek costs one request and no log
// entry, so it may run on behalf of clients that are not authenticated yet. It does not retry, and fails with
// UNAVAILABLE if no leader confirms the read.
func (c *Cluster) Peek(ctx context.Context, session string) (index uint64, loc *wire.Location, err error) {
	route, local, addr := c.group.LeaderRoute()
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	defer context.AfterFunc(route, cancel)()
	var res *wire.Result
	if local {
		res = c.answerPeek(ctx, session, "", 0)
	} else if addr != "" {
		resp, _ := methodPeek.Call(ctx, c.cfg.Peers, addr, &wire.PeekReq{Session: session, Term: c.group.Raft().CurrentTerm()})
		res = resp.GetResult()
	}
	if res == nil {
		return 0, nil, wire.Errorf(wire.Code_UNAVAILABLE, "no leader has confirmed the read")
	}
	return res.GetPosition() >> state.PositionBits, res.GetLocation(), nil
}

func (c *Cluster) servePeek(ctx context.Context, req *wire.PeekReq) (*wire.MarkerResp, error) {
	c.group.Transport().Expedite() // the caller may wait until it has applied the result's position
	return &wire.MarkerResp{Result: c.answerPeek(ctx, req.GetSession(), peer.CallerOf(ctx).Node, req.GetTerm())}, nil
}

// answerPeek confirms with a majority that this node still leads, and returns the replica's log position and the
// session's location. It returns nil if this node does not lead. For a follower's request, asker is the follower's id,
// and theirs is the follower's Raft term; if the terms match, the follower counts towards the majority. For a local
// request both are zero.
func (c *Cluster) answerPeek(ctx context.Context, session, asker string, theirs uint64) (res *wire.Result) {
	if term := c.group.LeaderTerm(); term != nil && c.group.ConfirmRead(ctx, term, asker, theirs) {
		c.fsm.View(func(st *state.Reader) { res = &wire.Result{Position: st.Position(), Location: st.Location(session)} })
	}
	return res
}
