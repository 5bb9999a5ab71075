package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/logins"
	"github.com/baton-cluster/baton/worker"
)

// leaderMethod is a call to the leader of this node's cell, and the same call to the leader of another.
type leaderMethod[Req, Resp any] struct{ own, other peer.Method[Req, Resp] }

// The calls for logins, and for the keys of sleeping sessions.
var (
	callUnowned = leaderMethod[*wire.UnownedReq, *wire.UnownedResp]{
		own: peer.Method[*wire.UnownedReq, *wire.UnownedResp]{
			Name:     "session.unowned",
			ServedBy: peer.NodeOfOwnCell,
			Lane:     peer.SessionLane,
			IsRead:   isUnownedRead,
		},
		other: peer.Method[*wire.UnownedReq, *wire.UnownedResp]{
			Name:     "cell.unowned",
			ServedBy: peer.LeaderOfCell,
			Lane:     peer.SessionLane,
			IsRead:   isUnownedRead,
		},
	}
	callSaves = leaderMethod[*wire.LoginSavesReq, *wire.LoginSavesResp]{
		own: peer.Method[*wire.LoginSavesReq, *wire.LoginSavesResp]{
			Name:     "session.saves",
			ServedBy: peer.NodeOfOwnCell,
			Lane:     peer.SessionLane,
		},
		other: peer.Method[*wire.LoginSavesReq, *wire.LoginSavesResp]{
			Name:     "cell.saves",
			ServedBy: peer.LeaderOfCell,
			Lane:     peer.SessionLane,
		},
	}
)

func isUnownedRead(req *wire.UnownedReq) bool {
	return req.GetLogin() != nil && req.GetLogin().GetChange() == nil || kv.IsRead(req.GetCall().GetMethod())
}

// unownedTimeout bounds the wait for a leader that stays in office, but whose response is lost.
const unownedTimeout = 3 * time.Second

// newLogins needs the worker, and the node's caller.
func (n *Node) newLogins() *logins.Service {
	return logins.New(logins.Config{
		NodeID:       n.id,
		Listing:      n.listInAllCells,
		Cells:        n.cells,
		Clock:        n.cfg.Clock,
		View:         n.cluster.FSM().View,
		Leased:       leasedReads{n},
		SendToLeader: n.backend.SendToLeader,
		Worker:       n.worker.NodeCalls(),
		Answers:      n.worker.Answers(),
		LogTime:      n.cluster.LogTimeUS,
		CatchUp:      n.worker.Router().CatchUpPassively,
		Stamp:        n.cluster.Keyspace().Stamp,
		SendSaves: func(ctx context.Context, cell uint32, req *wire.LoginSavesReq) (*wire.LoginSavesResp, error) {
			return callSaves.try(ctx, n, cell, n.logins.SaveAsLeader, req)
		},
	})
}

// serveUnowned is the leader's end of callUnowned.
func (n *Node) serveUnowned(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	if req.GetLogin() != nil {
		return n.logins.ServeAsLeader(ctx, req)
	}
	return n.worker.NodeCalls().ServeUnowned(ctx, req)
}

// leaderCalls implements nodecall.Leaders.
type leaderCalls struct {
	worker.NodeCalls
	n *Node
}

// SendToLeader makes one attempt in each cell, so no copy of the request is on its way after a success.
func (c leaderCalls) SendToLeader(ctx context.Context, req *wire.UnownedReq) (resp *wire.UnownedResp, err error) {
	err = c.n.cells.Follow(req.GetSession(), func(cell uint32) (next uint32, elsewhere bool, err error) {
		resp, err = callUnowned.try(ctx, c.n, cell, c.n.serveUnowned, req)
		return resp.GetCell(), resp.GetReply().GetCode() == wire.Code_OTHER_CELL, err
	})
	return resp, err
}

func (m leaderMethod[Req, Resp]) register(s *peer.Services, serve func(context.Context, Req) (Resp, error)) {
	m.own.Register(s, serve)
	m.other.Register(s, serve)
}

// try makes one attempt at the leader of a cell. If that is this node, it calls serve. It stops waiting when the leader changes.
func (m leaderMethod[Req, Resp]) try(
	ctx context.Context,
	n *Node,
	cell uint32,
	serve func(context.Context, Req) (Resp, error),
	req Req,
) (resp Resp, err error) {
	if cell != n.cells.ID() {
		return cells.Try(ctx, n.cells, cell, m.other, 0, req)
	}
	route, local, addr := n.cluster.LeaderRoute()
	switch {
	case local:
		return serve(ctx, req)
	case addr == "":
		return resp, wire.Errorf(wire.Code_RETRY, "the cluster has no leader at the moment")
	}
	ctx, cancel := context.WithTimeout(ctx, unownedTimeout)
	defer cancel()
	defer context.AfterFunc(route, cancel)()
	resp, err = m.own.Call(ctx, n.peers, addr, req)
	// The caller waits out a refusal of a large reply. If this node retried, the leader would make that reply again and again.
	isRefusedRead := wire.CodeOf(err) == wire.Code_TOO_MANY && m.own.IsRead != nil && m.own.IsRead(req)
	if err != nil && !isRefusedRead {
		err = wire.Errorf(wire.Code_RETRY, "the leader has not served the request: %s", wire.AsError(err).Message)
	}
	return resp, err
}
