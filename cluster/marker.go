package cluster

import (
	"context"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// methodMarker sends a read marker to the leader.
var methodMarker = peer.Method[*wire.MarkerReq, *wire.MarkerResp]{Name: "marker", ServedBy: peer.NodeOfOwnCell}

// Propose is group.Group.Propose, except that a read marker by itself is answered without
// a log entry where possible, and that commands above the cluster's feature level fail with
// UPGRADE_NOT_FINAL.
func (c *Cluster) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if err := c.Levels.checkCommands(cmds); err != nil {
		go done(nil, err) // the caller may hold a lock that done needs
		return
	}
	if len(cmds) == 1 && cmds[0].GetReadMarker() != nil {
		c.proposeMarker(cmds, done)
		return
	}
	c.group.Propose(cmds, done)
}

// ProposeWait is Propose for a caller that waits. If ctx ends first, it returns the
// error of ctx and the outcome is unknown.
func (c *Cluster) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	return group.AwaitResults(ctx, func(done func([]*wire.Result, error)) { c.Propose(cmds, done) })
}

// proposeMarker answers a read marker, which checks that an incarnation is
// valid in a state that contains all writes acknowledged before the marker
// arrived. That needs no log entry if the leader then confirms that it still
// leads, and has applied all committed entries. Otherwise the marker goes
// through the log, which is always correct.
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

// answerMarker returns the marker's result as the leader of term r, or nil if
// this node does not lead or cannot answer. The requesting server, asker, was
// in term theirs after the marker had arrived.
//
// All writes acknowledged before the marker arrived are at or below the commit
// index: this term commits before it responds, it began with the entries of
// earlier terms applied, and no later term had begun.
func (c *Cluster) answerMarker(ctx context.Context, r *group.Term, m *wire.ReadMarker, asker string, theirs uint64) (res *wire.Result) {
	if r == nil {
		return nil
	}
	committed := c.group.Raft().CommitIndex()
	if !c.group.ConfirmTermWithQuorum(ctx, r.Number(), asker, theirs) {
		return nil
	}
	c.fsm.View(func(s *store.Reader) {
		if s.Index() >= committed {
			res = s.CheckReadMarker(m)
		}
	})
	return res
}
