package cluster

import (
	"context"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// methodPeek reads the leader's state.
var methodPeek = peer.Method[*wire.PeekReq, *wire.MarkerResp]{Name: "peek", ServedBy: peer.NodeOfOwnCell}

// Peek returns the index of a state that has all entries that were committed before the call, and the location of a
// session in that state. It asks the leader once, and costs no log entry, so that it may run for strangers. Its error is
// UNAVAILABLE.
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
	return res.GetPosition() >> store.PositionBits, res.GetLocation(), nil
}

func (c *Cluster) servePeek(ctx context.Context, req *wire.PeekReq) (*wire.MarkerResp, error) {
	c.group.Transport().Expedite() // the caller may wait until it has applied the result's position
	return &wire.MarkerResp{Result: c.answerPeek(ctx, req.GetSession(), peer.CallerOf(ctx).Node, req.GetTerm())}, nil
}

// answerPeek returns nil unless this node leads. The requesting server, asker, was in term theirs.
func (c *Cluster) answerPeek(ctx context.Context, session, asker string, theirs uint64) (res *wire.Result) {
	if term := c.group.LeaderTerm(); term != nil && c.group.ConfirmRead(ctx, term, asker, theirs) {
		c.fsm.View(func(st *store.Reader) { res = &wire.Result{Position: st.Position(), Location: st.Location(session)} })
	}
	return res
}
