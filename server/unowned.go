package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/logins"
	"github.com/baton-cluster/baton/worker"
)

// The calls for logins, and for the keys of sleeping sessions: to the leader of this cell, and to that of another.
var (
	callUnowned = peer.Method[*wire.UnownedReq, *wire.UnownedResp]{
		Name:     "session.unowned",
		ServedBy: peer.NodeOfOwnCell,
		Lane:     peer.SessionLane,
	}
	callUnownedInCell = peer.Method[*wire.UnownedReq, *wire.UnownedResp]{
		Name:     "cell.unowned",
		ServedBy: peer.LeaderOfCell,
		Lane:     peer.SessionLane,
	}
)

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
	})
}

// serveUnowned is the leader's end of those calls.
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
		if cell == c.n.cells.ID() {
			resp, err = c.sendToOwnLeader(ctx, req)
		} else {
			resp, err = cells.Try(ctx, c.n.cells, cell, callUnownedInCell, 0, req)
		}
		return resp.GetCell(), resp.GetReply().GetCode() == wire.Code_OTHER_CELL, err
	})
	return resp, err
}

// sendToOwnLeader stops waiting when the leader changes.
func (c leaderCalls) sendToOwnLeader(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	route, local, addr := c.n.cluster.LeaderRoute()
	switch {
	case local:
		return c.n.serveUnowned(ctx, req)
	case addr == "":
		return nil, wire.Errorf(wire.Code_RETRY, "the cluster has no leader at the moment")
	}
	ctx, cancel := context.WithTimeout(ctx, unownedTimeout)
	defer cancel()
	defer context.AfterFunc(route, cancel)()
	resp, err := callUnowned.Call(ctx, c.n.peers, addr, req)
	if err != nil {
		return nil, wire.Errorf(wire.Code_RETRY, "the leader has not served the request: %s", wire.AsError(err).Message)
	}
	return resp, nil
}
