package cluster

import (
	"context"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// methodMarker asks the leader to evaluate a read marker without a log entry. A read marker is the command with which a
// worker checks, for a confirmed read, that its incarnation is still valid.
var methodMarker = peer.Method[*wire.MarkerReq, *wire.MarkerResp]{Name: "marker", ServedBy: peer.NodeOfOwnCell}

// Propose submits commands to the Raft log without blocking, and calls done once, with one result for each command or
// with an error. See [group.Group.Propose] for the order, the retries and the errors.
//
// If the only command is a ReadMarker, which changes nothing, the leader answers it without a log entry where possible.
func (c *Cluster) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if len(cmds) == 1 && cmds[0].GetReadMarker() != nil {
		c.proposeMarker(cmds, done)
		return
	}
	c.group.Propose(cmds, done)
}

// ProposeWait submits commands to the Raft log as Propose does, waits, and returns one result for each command. If ctx
// ends first, it returns the error of ctx, and the commands may still take effect.
func (c *Cluster) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	return group.AwaitResults(ctx, func(done func([]*wire.Result, error)) { c.Propose(cmds, done) })
}

// proposeMarker gets the result of the single ReadMarker in cmds in the background, and passes it to done. A read
// marker checks that a worker's incarnation is valid in a state that has all writes acknowledged so far. The leader can
// answer from its replica if it confirms that it still leads, and has applied all committed entries. If that fails,
// proposeMarker sends the marker through the log, which is slower but always correct.
func (c *Cluster) proposeMarker(cmds []*wire.Command, done func([]*wire.Result, error)) {
	runs := c.group.GoUnlessClosing(func() {
		if res := c.requestMarkerResult(cmds[0].GetReadMarker()); res != nil {
			done([]*wire.Result{res}, nil)
			return
		}
		c.group.Propose(cmds, done)
	})
	if !runs {
		c.group.Propose(cmds, done) // fails, because this node is closing
	}
}

// requestMarkerResult requests the marker's result from the leader. It returns nil if the marker has
// to go through the log. A change of leader cancels the request.
func (c *Cluster) requestMarkerResult(m *wire.ReadMarker) *wire.Result {
	route, local, addr := c.group.LeaderRoute()
	ctx, cancel := context.WithTimeout(route, c.cfg.Timings.Call)
	defer cancel()
	if local {
		return c.answerMarker(ctx, c.group.LeaderTerm(), m, "", 0)
	}
	if addr == "" {
		return nil
	}
	req := &wire.MarkerReq{Marker: m, Term: c.group.Raft().CurrentTerm()}
	resp, err := methodMarker.Call(ctx, c.cfg.Peers, addr, req)
	if err != nil {
		return nil
	}
	return resp.GetResult()
}

func (c *Cluster) serveMarker(ctx context.Context, req *wire.MarkerReq) (*wire.MarkerResp, error) {
	c.group.Transport().Expedite() // the caller may wait until it has applied the result's position
	return &wire.MarkerResp{Result: c.answerMarker(ctx, c.group.LeaderTerm(), req.GetMarker(), peer.CallerOf(ctx).Node, req.GetTerm())}, nil
}

// answerMarker evaluates the read marker m on the leader, without a log entry. It returns nil if this node does not
// lead (r is nil), if no majority confirms the term r, or if this node has not applied all committed entries yet. For a
// follower's request, asker is the follower's id, and theirs is the follower's Raft term after it got the marker; if
// the terms match, the follower counts towards the majority. For a local request both are zero.
//
// The result is current, because every write that was acknowledged before the call is at or below the commit index.
// This leader acknowledges only committed writes, it began with the entries of earlier terms applied, and the majority
// confirms that no later term had begun.
func (c *Cluster) answerMarker(ctx context.Context, r *group.Term, m *wire.ReadMarker, asker string, theirs uint64) (res *wire.Result) {
	if r == nil {
		return nil
	}
	committed := c.group.Raft().CommitIndex()
	if !c.group.ConfirmTermWithQuorum(ctx, r.Number(), asker, theirs) {
		return nil
	}
	c.fsm.View(func(s *state.Reader) {
		if s.Index() >= committed {
			res = s.CheckReadMarker(m)
		}
	})
	return res
}
