package server

import (
	"context"
	"encoding/json"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

func (n *Node) listFailovers(context.Context, struct{}) ([]admin.Failover, error) {
	out := []admin.Failover{}
	for _, f := range n.director.Failovers() {
		out = append(out, admin.Failover{
			Node: n.roster.Name(f.Worker), Incarnation: f.Incarnation, Why: f.Why,
			SuspectedAt: f.Suspected, PromisesOutAt: f.PromisesOut, FencedAt: f.Fenced, AssignedAt: f.Assigned, Sessions: f.Sessions,
		})
	}
	return out, nil
}

// killReq is the call from node to node. Without Now it only asks whether it may
// be made.
type killReq struct {
	Now bool `json:"now"`
}

func (n *Node) killByName(ctx context.Context, ref admin.NodeRef) (admin.Killed, error) {
	none := admin.Killed{}
	w, err := n.roster.Find(ref.Node)
	if err != nil {
		return none, err
	}
	if w.GetId() == n.id {
		return none, wire.Errorf(wire.Code_BAD_REQUEST, "node %s cannot report its own end: ask another node", ref.Node)
	}
	st := n.status(ctx)
	if !st.Healthy || st.FailureTolerance < 1 {
		return none, wire.Errorf(wire.Code_QUORUM_AT_RISK, "the cluster is not healthy, or cannot lose a voter: see `baton status`, and rehearse when it can")
	}
	ready, _ := marshal(killReq{})
	if _, err := n.peers.Call(ctx, mgmtAddr(w), callKill, ready); err != nil {
		return none, err
	}
	now, _ := marshal(killReq{Now: true})
	_, err = n.peers.Call(ctx, mgmtAddr(w), callKill, now)
	if err == nil {
		return none, wire.Errorf(wire.Code_INTERNAL, "node %s was asked to end and did not", ref.Node)
	}
	if wire.CodeOf(err) != wire.Code_UNAVAILABLE || peer.Unsent(err) { // it did not break off
		return none, err
	}
	return admin.Killed{Node: w.GetName(), Leader: st.Leader == w.GetName(), At: n.cfg.Clock.Wall()}, nil
}

// serveKill ends this node, if its program allows that.
func (n *Node) serveKill(_ context.Context, _ peer.Caller, body []byte) ([]byte, error) {
	var req killReq
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the request cannot be read: %v", err)
	}
	if n.cfg.OnKill == nil {
		return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "the program of node %s does not allow drills", n.cfg.Name)
	}
	if req.Now {
		n.cfg.Log.Warn("this node ends now: a drill")
		n.cfg.OnKill()
	}
	return nil, nil
}
