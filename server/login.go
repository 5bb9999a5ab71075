package server

import (
	"context"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// callLogin passes a login to a node of the session's cell.
var callLogin = peer.Method[*wire.LoginReq, *wire.LoginResp]{Name: "cell.login", ServedBy: peer.NodeOfCell, Lane: peer.SessionLane}

// callLoginAtApp passes a login to a node of the same cell that has the session's app.
var callLoginAtApp = peer.Method[*wire.LoginReq, *wire.LoginResp]{
	Name:     "session.login",
	ServedBy: peer.NodeOfOwnCell,
	Lane:     peer.SessionLane,
}

// loginCalls implements login.Peers.
type loginCalls struct {
	peers *peer.Peers
	cells *cells.Client
}

func (c loginCalls) AskCell(ctx context.Context, cell uint32, req *wire.LoginReq) (*wire.LoginResp, error) {
	return cells.Try(ctx, c.cells, cell, callLogin, 0, req)
}

func (c loginCalls) AskWorker(ctx context.Context, w *wire.WorkerRow, req *wire.LoginReq) (*wire.LoginResp, error) {
	resp, err := callLoginAtApp.CallWorker(ctx, c.peers, w, req)
	switch wire.CodeOf(err) {
	case wire.Code_OK, wire.Code_NO_APP, wire.Code_PERMISSION_DENIED, wire.Code_APPLICATION_ERROR, wire.Code_HANDLER_ERROR:
		return resp, err
	}
	return nil, wire.Errorf(wire.Code_RETRY, "node %s, which has the session's app, cannot answer: retry (%v)", w.GetName(), err)
}
