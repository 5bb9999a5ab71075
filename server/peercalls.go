package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/leader/director"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

// The names of the calls between nodes.
const (
	callPrepare     = "migrate.prepare"
	callInvite      = "migrate.invite"
	callWarm        = "migrate.warm"
	callSendSession = "migrate.send_session"
	callConfirm     = "migrate.confirm"
	callTransfer    = "migrate.transfer"
	callOrder       = "migrate.order"
	callMoveIdle    = "migrate.idle"
	callAssign      = "assign"
	callSession     = "session.call"
)

// sessionCallLimit exceeds the HTTP API's limits for all callers of a node, so that one caller's slow
// requests cannot use it up (P9). Calls and queries of sessions also have their own connection: they
// must not displace proposals and lease renewals.
var sessionCallLimit = peer.Limit{Calls: 1 << 15, Bytes: 512 << 20}

// servePeers registers the calls between nodes that no part registers itself.
func (n *Node) servePeers(s *peer.Services) {
	peer.RegisterFunc(s, callPrepare, func(_ context.Context, req *wire.PrepareReq) (*wire.PrepareResp, error) {
		return &wire.PrepareResp{}, n.worker.Target().Prepare(req)
	})
	peer.RegisterFunc(s, callInvite, func(_ context.Context, req *wire.InviteReq) (*wire.InviteResp, error) {
		return n.worker.Source().Invite(req)
	})
	peer.RegisterFunc(s, callWarm, n.worker.Target().AwaitWarm)
	peer.RegisterFunc(s, callSendSession, n.worker.Source().SendSession)
	peer.RegisterFunc(s, callConfirm, n.confirmer.confirmMoves)
	peer.RegisterFunc(s, callTransfer, n.worker.Target().Transfer)
	peer.RegisterFunc(s, callOrder, n.serveOrder)
	peer.RegisterFunc(s, callMoveIdle, n.worker.Source().MoveIdle)
	peer.RegisterFunc(s.WithinCell(), callAssign, func(ctx context.Context, req *wire.AssignReq) (*wire.Location, error) {
		if !n.cluster.IsLeader() {
			_, addr := n.cluster.Leader()
			return nil, &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader", Leader: addr}
		}
		return n.director.AssignNow(ctx, req.GetSession())
	})
	s.SetLimit(callSession, sessionCallLimit)
	peer.Register(s, callSession, func() *wire.CallReq { return &wire.CallReq{} }, func(ctx context.Context, from peer.Caller, req *wire.CallReq) (*wire.CallResp, error) {
		return n.worker.Backend().Serve(ctx, from.Node, req)
	})
	n.serveRouter()
	n.redis.registerPeerCalls(s)
}

func mgmtAddr(w *wire.WorkerRow) string {
	return w.GetEndpoint().MgmtAddr()
}

// directorCalls sends the director's calls to workers. It calls this node's worker directly.
type directorCalls struct {
	self      string // this node's id
	peers     *peer.Peers
	worker    *worker.Worker
	confirmer *moveConfirmer
	order     func(context.Context, *wire.OrderReq) (*wire.OrderResp, error)
}

func (c directorCalls) Prepare(ctx context.Context, w *wire.WorkerRow, req *wire.PrepareReq) error {
	if w.GetId() == c.self {
		return c.worker.Target().Prepare(req)
	}
	return peer.Invoke(ctx, c.peers, mgmtAddr(w), callPrepare, req, &wire.PrepareResp{})
}

func (c directorCalls) Invite(ctx context.Context, w *wire.WorkerRow, req *wire.InviteReq) (*wire.InviteResp, error) {
	if w.GetId() == c.self {
		return c.worker.Source().Invite(req)
	}
	resp := &wire.InviteResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callInvite, req, resp)
}

func (c directorCalls) AwaitWarm(ctx context.Context, w *wire.WorkerRow, req *wire.WarmReq) (*wire.WarmResp, error) {
	if w.GetId() == c.self {
		return c.worker.Target().AwaitWarm(ctx, req)
	}
	resp := &wire.WarmResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callWarm, req, resp)
}

func (c directorCalls) SendSession(ctx context.Context, w *wire.WorkerRow, req *wire.SendSessionReq) (*wire.SendSessionResp, error) {
	if w.GetId() == c.self {
		return c.worker.Source().SendSession(ctx, req)
	}
	resp := &wire.SendSessionResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callSendSession, req, resp)
}

func (c directorCalls) Confirm(ctx context.Context, w *wire.WorkerRow, req *wire.ConfirmReq) (*wire.ConfirmResp, error) {
	if w.GetId() == c.self {
		return c.confirmer.confirmMoves(ctx, req)
	}
	resp := &wire.ConfirmResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callConfirm, req, resp)
}

func (c directorCalls) Order(ctx context.Context, w *wire.WorkerRow, req *wire.OrderReq) (*wire.OrderResp, error) {
	if w.GetId() == c.self {
		return c.order(ctx, req)
	}
	resp := &wire.OrderResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callOrder, req, resp)
}

func (c directorCalls) MoveIdle(ctx context.Context, w *wire.WorkerRow, req *wire.MoveIdleReq) (*wire.MoveIdleResp, error) {
	if w.GetId() == c.self {
		return c.worker.Source().MoveIdle(ctx, req)
	}
	resp := &wire.MoveIdleResp{}
	return resp, peer.Invoke(ctx, c.peers, mgmtAddr(w), callMoveIdle, req, resp)
}

// workerCalls sends the worker's calls to the leader and to other workers.
type workerCalls struct {
	cluster          *cluster.Cluster
	peers, callPeers *peer.Peers
	identity         *pki.Identity
	// The director and the user port are constructed after the worker, and before its first call.
	director func() *director.Director
	server   func() *rpcnet.Server
}

func (c workerCalls) Assign(ctx context.Context, session string) (*wire.Location, error) {
	if c.cluster.IsLeader() {
		return c.director().AssignNow(ctx, session)
	}
	_, addr := c.cluster.Leader()
	if addr == "" {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the cluster has no leader at the moment")
	}
	loc := &wire.Location{}
	return loc, peer.Invoke(ctx, c.peers, addr, callAssign, &wire.AssignReq{Session: session}, loc)
}

func (c workerCalls) Transfer(ctx context.Context, addr string, req *wire.TransferReq) (*wire.TransferResp, error) {
	resp := &wire.TransferResp{}
	return resp, peer.Invoke(ctx, c.peers, addr, callTransfer, req, resp)
}

func (c workerCalls) SendToOwner(ctx context.Context, owner *wire.Location, req *wire.CallReq) (*wire.CallResp, error) {
	resp := &wire.CallResp{}
	return resp, peer.Invoke(ctx, c.callPeers, owner.GetEndpoint().MgmtAddr(), callSession, req, resp)
}

func (c workerCalls) Relay(link worker.Link, first *wire.ClientFrame, to *wire.NodeInfo) error {
	if limited, ok := link.(*limitedLink); ok { // the owner applies the rate limit, not the relay
		link = limited.Stream
	}
	st, ok := link.(*rpcnet.Stream)
	if !ok {
		return wire.Errorf(wire.Code_INTERNAL, "only streams can be relayed")
	}
	return c.server().Relay(st.Context(), st, first, c.relayAddrs(to), c.identity.RelayClient())
}

// relayAddrs returns the addresses at which this node reaches the user port of another node.
func (c workerCalls) relayAddrs(to *wire.NodeInfo) []string {
	at := &wire.Endpoint{Host: to.GetHost(), UserPort: to.GetUserPort()}
	c.cluster.FSM().View(func(st *store.Store) {
		if e := st.Cells().AnyWorker(to.GetId()).GetEndpoint(); e.UserAddr() == at.UserAddr() {
			at = e
		}
	})
	return at.RelayAddrs()
}

// orderMax bounds the sessions in one OrderResp.
const orderMax = 4096

// serveOrder lists the sessions of the connected clients, ordered by connection. The list is
// empty while the node is starting.
func (n *Node) serveOrder(_ context.Context, req *wire.OrderReq) (*wire.OrderResp, error) {
	if !n.serves.Load() {
		return &wire.OrderResp{}, nil
	}
	sessions, last := n.server.SessionsByConn(req.GetAfter(), int(min(req.GetLimit(), orderMax)))
	return &wire.OrderResp{Sessions: sessions, Last: last}, nil
}

// overloadedRetry is the pause before a command is proposed again to an
// overloaded log.
const overloadedRetry = 50 * time.Millisecond

// proposeWithRetry is ProposeWait that retries after OVERLOADED until ctx ends.
func (n *Node) proposeWithRetry(ctx context.Context, cmd *wire.Command) ([]*wire.Result, error) {
	for {
		res, err := n.cluster.ProposeWait(ctx, cmd)
		if wire.CodeOf(err) != wire.Code_OVERLOADED {
			return res, err
		}
		if err := env.Sleep(ctx, n.cfg.Clock, overloadedRetry); err != nil {
			return nil, err
		}
	}
}

// leaderTime is how long a request waits for a leader. It allows for several
// elections.
const leaderTime = 5 * time.Second

// catchUpBriefly is catchUp for the requests of clients and operators. It waits through an
// election, and returns UNAVAILABLE after leaderTime.
func (n *Node) catchUpBriefly(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	if err := n.cluster.Barrier(ctx); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot reach a quorum: try another node")
	}
	return nil
}
