package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// Failovers returns the latest failovers that this node has handled as the leader.
func (o *Operator) Failovers() []admin.Failover {
	out := []admin.Failover{}
	for _, f := range o.cfg.Director.Failovers() {
		out = append(out, admin.Failover{
			Node: o.cfg.Roster.WorkerName(
				f.Worker,
			),
			Incarnation:   f.Incarnation,
			Why:           f.Why,
			LostAt:        f.Lost,
			ElectionUS:    f.Election.Microseconds(),
			SuspectedAt:   f.Suspected,
			PromisesOutAt: f.PromisesOut,
			FencedAt:      f.Fenced,
			AssignedAt:    f.Assigned,
			Sessions:      f.Sessions,
			OtherSessions: f.Others,
		})
	}
	return out
}

// killReq makes a node end its process. Without Now it only checks that the node allows that.
type killReq struct {
	Now bool `json:"now"`
}

// killNode ends another node's process to rehearse a failover. The only sign of success is that
// the connection to the node breaks.
func (o *Operator) killNode(ctx context.Context, ref admin.NodeRef) (admin.Killed, error) {
	none := admin.Killed{}
	w, cell, err := o.cells.findWorker(ref.Node)
	if err != nil {
		return none, err
	}
	if w.GetId() == o.cfg.ID {
		return none, wire.Errorf(wire.Code_BAD_REQUEST, "node %s cannot report its own end: send the request to another node", ref.Node)
	}
	st, err := callCell(ctx, o, cell, admin.MethodStatus, struct{}{})
	if err != nil {
		return none, err
	}
	if !st.Healthy || st.FailureTolerance < 1 {
		return none, wire.Errorf(
			wire.Code_QUORUM_AT_RISK,
			"the cluster is not healthy, or cannot lose a voter: see `baton status`, and rehearse when it can",
		)
	}
	if _, err := callKill.Call(ctx, o.cfg.Roster.Peers, mgmtAddr(w), killReq{}); err != nil {
		return none, err
	}
	_, err = callKill.Call(ctx, o.cfg.Roster.Peers, mgmtAddr(w), killReq{Now: true})
	if err == nil {
		return none, wire.Errorf(wire.Code_INTERNAL, "node %s did not end", ref.Node)
	}
	if wire.CodeOf(err) != wire.Code_UNAVAILABLE || peer.WasNeverSent(err) { // the connection did not break
		return none, err
	}
	return admin.Killed{Node: w.GetName(), Leader: st.Leader == w.GetName(), At: o.cfg.Clock.Wall()}, nil
}

// serveKill ends this process, if the program allows that.
func (o *Operator) serveKill(_ context.Context, req killReq) (struct{}, error) {
	if o.cfg.Local.Kill == nil {
		return struct{}{}, wire.Errorf(wire.Code_NOT_AUTHORISED, "the program of node %s does not allow drills", o.cfg.Name)
	}
	if req.Now {
		o.cfg.Log.Warn("this node ends now: a drill")
		o.cfg.Local.Kill()
	}
	return struct{}{}, nil
}
