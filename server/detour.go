package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// callSessionByDetour is callSession through a third node. A node that cannot connect to a session's owner sends its
// calls to the leader, which is linked with each node that has sessions (P11).
//
// It is a method of its own because the owner removes duplicates by sender. The owner would take the leader for the
// sender of a callSession.
var callSessionByDetour = peer.Method[*wire.DetourReq, *wire.CallResp]{
	Name:     "session.detour",
	ServedBy: peer.NodeOfOwnCell,
	Lane:     peer.SessionLane,
	IsRead:   func(req *wire.DetourReq) bool { return isUsersQuery(req.GetCall()) },
}

// serveDetour passes a call on to the owner, or serves a call that was passed on to this node.
func (n *Node) serveDetour(ctx context.Context, req *wire.DetourReq) (*wire.CallResp, error) {
	caller := peer.CallerOf(ctx)
	if caller.Role != rpcnet.RelayRole {
		return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "only a node's certificate may use a detour")
	}
	if req.GetPassTo() == "" {
		return n.worker.NodeCalls().Serve(ctx, req.GetFrom(), req.GetCall())
	}
	return callSessionByDetour.Call(ctx, n.peers, req.GetPassTo(), &wire.DetourReq{Call: req.GetCall(), From: caller.Node})
}
