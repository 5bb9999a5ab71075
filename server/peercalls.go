package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/rpcnet/tunnel"
	"github.com/baton-cluster/baton/server/internal/reachability"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/ingress"
)

// The calls between nodes that reach the worker or the director.
var (
	callPrepare     = peer.Method[*wire.PrepareReq, *wire.PrepareResp]{Name: "migrate.prepare", ServedBy: peer.AnyNode}
	callInvite      = peer.Method[*wire.InviteReq, *wire.InviteResp]{Name: "migrate.invite", ServedBy: peer.AnyNode}
	callWarm        = peer.Method[*wire.WarmReq, *wire.WarmResp]{Name: "migrate.warm", ServedBy: peer.AnyNode}
	callSendSession = peer.Method[*wire.SendSessionReq, *wire.SendSessionResp]{Name: "migrate.send_session", ServedBy: peer.AnyNode}
	callConfirm     = peer.Method[*wire.ConfirmReq, *wire.ConfirmResp]{Name: "migrate.confirm", ServedBy: peer.AnyNode}
	callTransfer    = peer.Method[*wire.TransferReq, *wire.TransferResp]{Name: "migrate.transfer", ServedBy: peer.AnyNode}
	callOrder       = peer.Method[*wire.OrderReq, *wire.OrderResp]{Name: "migrate.order", ServedBy: peer.AnyNode}
	callMoveIdle    = peer.Method[*wire.MoveIdleReq, *wire.MoveIdleResp]{Name: "migrate.idle", ServedBy: peer.AnyNode}
	callAssign      = peer.Method[*wire.AssignReq, *wire.Location]{Name: "assign", ServedBy: peer.NodeOfOwnCell}
	callSession     = peer.Method[*wire.CallReq, *wire.CallResp]{
		Name:     "session.call",
		ServedBy: peer.AnyNode,
		Lane:     peer.SessionLane,
		IsRead:   isUsersQuery,
	}
)

// isUsersQuery reports whether a request is a query from outside the cluster, whose caller waits out a refusal.
func isUsersQuery(req *wire.CallReq) bool { return req.GetQuery().GetCaller() != nil }

// serveWorker registers the calls that the director and the workers of all nodes make to this node's worker.
func (n *Node) serveWorker(s *peer.Services) {
	callPrepare.Register(s, func(_ context.Context, req *wire.PrepareReq) (*wire.PrepareResp, error) {
		return &wire.PrepareResp{}, n.worker.Target().Prepare(req)
	})
	callInvite.Register(s, func(_ context.Context, req *wire.InviteReq) (*wire.InviteResp, error) {
		return n.worker.Source().Invite(req)
	})
	callWarm.Register(s, n.worker.Target().AwaitWarm)
	callSendSession.Register(s, n.worker.Source().SendSession)
	callConfirm.Register(s, n.confirmer.confirmMoves)
	callTransfer.Register(s, n.worker.Target().Transfer)
	callOrder.Register(s, n.serveOrder)
	callMoveIdle.Register(s, n.worker.Source().MoveIdle)
	callSession.Register(s, func(ctx context.Context, req *wire.CallReq) (*wire.CallResp, error) {
		return n.worker.NodeCalls().Serve(ctx, peer.CallerOf(ctx).Node, req)
	})
	callSessionByDetour.Register(s, n.serveDetour)
	callUnowned.register(s, n.serveUnowned)
	callSaves.register(s, n.logins.SaveAsLeader)
	callReads.Register(s, leasedReads{n}.serve)
	callAuthorize.Register(s, n.worker.Authorizer().Serve)
	callAuthorizeAtApp.Register(s, n.worker.Authorizer().Serve)
	callList.Register(s, n.serveList)
	cells.MethodLocate.Register(s, n.worker.Router().ServeLocate)
	cells.MethodOpen.Register(s, n.worker.Router().ServeOpen)
}

func (n *Node) serveAssign(ctx context.Context, req *wire.AssignReq) (*wire.Location, error) {
	if !n.cluster.IsLeader() {
		_, addr := n.cluster.Leader()
		return nil, &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader", Leader: addr}
	}
	return n.director.AssignNow(ctx, req.GetSession())
}

// workerCalls sends the worker's calls to the leader and to other workers.
type workerCalls struct {
	cluster  *cluster.Cluster
	peers    *peer.Peers
	tunnels  *tunnel.Tunnels
	links    *reachability.Keeper
	identity *pki.Identity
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
	return callAssign.Call(ctx, c.peers, addr, &wire.AssignReq{Session: session})
}

func (c workerCalls) Transfer(ctx context.Context, addr string, req *wire.TransferReq) (*wire.TransferResp, error) {
	return callTransfer.Call(ctx, c.peers, addr, req)
}

func (c workerCalls) SendToOwner(ctx context.Context, owner *wire.Location, req *wire.CallReq) (*wire.CallResp, error) {
	addr := owner.GetEndpoint().MgmtAddr()
	if c.links.IsBroken(owner.GetOwner().GetWorker()) {
		if via := c.detourTo(addr); via != "" {
			return callSessionByDetour.Call(ctx, c.peers, via, &wire.DetourReq{Call: req, PassTo: addr})
		}
	}
	return callSession.Call(ctx, c.peers, addr, req)
}

// detourTo returns the management address of the leader, if that is a third node besides this node and the one at addr.
// Otherwise it returns "".
func (c workerCalls) detourTo(addr string) string {
	_, leader := c.cluster.Leader()
	if leader == addr || c.cluster.IsLeader() {
		return ""
	}
	return leader
}

func (c workerCalls) Relay(link ingress.Link, first *wire.ClientFrame, to *wire.NodeInfo) error {
	st, ok := link.(*rpcnet.Stream)
	if !ok {
		return wire.Errorf(wire.Code_INTERNAL, "only streams can be relayed")
	}
	// A node that is cut off learns of no new owner, and has no detour to the present one (P11).
	defer context.AfterFunc(c.cluster.UntilCutOff(), func() { st.Bye(errCutOff.Code, errCutOff.Message) })()
	return c.server().Relay(st.Context(), st, first, c.relayTarget(to))
}

// relayTarget returns the ways in which this node reaches the clients' side of another node.
func (c workerCalls) relayTarget(to *wire.NodeInfo) rpcnet.RelayTarget {
	given := &wire.Endpoint{Host: to.GetHost(), UserPort: to.GetUserPort()}
	target := rpcnet.RelayTarget{Node: to.GetId(), Addrs: given.RelayAddrs(), TLS: c.identity.RelayClient()}
	target.HasLostLeader = func() bool { return c.cluster.Contact().Loss != 0 }
	c.cluster.FSM().View(func(st *state.Reader) {
		if e := st.Cells().AnyWorker(to.GetId()).GetEndpoint(); e.UserAddr() == given.UserAddr() {
			target.Addrs = e.RelayAddrs()
			target.Tunnel = func(ctx context.Context) (rpcnet.MuxStream, error) { return c.openTunnel(ctx, e.MgmtAddr()) }
		}
	})
	return target
}

// openTunnel opens a tunnel to the management port at addr, through the leader if necessary.
func (c workerCalls) openTunnel(ctx context.Context, addr string) (rpcnet.MuxStream, error) {
	return c.tunnels.Open(ctx, addr, c.detourTo(addr))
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
