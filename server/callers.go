package server

import (
	"cmp"
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/internal/node/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

// UserRateDefault is the default of Config.UserRate, in bytes a second.
const UserRateDefault = 2 << 20

// openGate constructs the gate through which all ports admit their callers.
func (n *Node) openGate(context.Context) error {
	n.gate = admission.NewGate(admission.Config{UserRate: n.cfg.UserRate, View: n.cluster.FSM().View, Clock: n.cfg.Clock, Wall: n.wall, Log: n.cfg.Log})
	n.losses = &lossWatch{view: n.cluster.FSM().View, lost: n.gate.RecordLostNode, changed: make(chan struct{}, 1)}
	n.cluster.FSM().Subscribe(n.losses.observe)
	n.losses.check()
	n.spawn(func() { n.losses.run(n.ctx) })
	return nil
}

// serveClient serves the stream of an authorized client, within the limits of its user or address.
func (n *Node) serveClient(st *rpcnet.Stream, first *wire.ClientFrame, who worker.Admission) {
	if st.Relayed() || who.Grant == nil { // the client's own node limits it; a byte stream has its own flow control
		n.worker.Serve(st, first, who)
		return
	}
	port, attach := admission.WebSocket, first.GetAttach()
	if st.ALPN() == rpcnet.ALPNUser {
		port = admission.QUIC
	}
	caller := n.gate.Admit(admission.Credentials{Port: port, Grant: who.Grant, Session: cmp.Or(attach.GetSession(), first.GetOpen().GetSession())})
	defer caller.Leave()
	var err error
	if attach.GetListen() {
		err = caller.Listen(attach.GetInstance())
	}
	if err == nil && (caller.HasRate() || who.Grant.GetIdentity() != "") { // only a user's quota asks which sessions are in use
		st.SetMeter(clientMeter{caller})
		if len(attach.GetToken()) == 0 { // a move waits for its clients
			err = caller.Await(st.Context(), attachWork(n.cluster.FSM().View, attach))
		}
	}
	if err != nil {
		st.Bye(wire.CodeOf(err), wire.AsError(err).Message)
		return
	}
	n.worker.Serve(st, first, who)
}

// attachWork returns the cost of an attach, or of an open if f is nil.
func attachWork(view func(func(*store.Reader)), f *wire.AttachReq) int {
	var s store.Summary
	view(func(st *store.Reader) { s, _ = st.Session(f.GetSession()) })
	loading := admission.WorkOfReading(int(s.Bytes - s.ItemBytes))
	switch {
	case !f.GetListen():
		return admission.WorkAttach + loading
	case s.Attached == 0:
		return admission.WorkListen + loading
	}
	return admission.WorkListen
}

// clientMeter charges a client's frames to its caller's rate, and records the use of its session. Pushes are free, because other callers cause them.
type clientMeter struct{ caller *admission.Caller }

func (m clientMeter) AwaitFrame(ctx context.Context, f *wire.ClientFrame) error {
	work, req := admission.WorkQuery, f.GetRequest()
	if req != nil || f.GetSignal() != nil {
		m.caller.Use()
	}
	if f.GetCancel() != nil || req != nil && !req.GetReadOnly() {
		work = admission.WorkCall
	}
	return m.caller.Await(ctx, work+len(req.GetPayload())+len(f.GetSignal().GetPayload()))
}

func (m clientMeter) ChargeResponse(bytes int) { m.caller.Charge(admission.WorkOfReading(bytes)) }

// callInUse requests those of some sessions that are in use at a node.
var callInUse = peer.Method[[]string, []string]{Name: "node.in-use", ServedBy: peer.AnyNode}

func (n *Node) serveInUse(_ context.Context, sessions []string) ([]string, error) {
	n.losses.check()
	return n.gate.InUse(sessions), nil
}

// findUnused returns those of some sessions that no caller uses at any node. The nodes of a cell that is down are not
// asked, because they reach none of these sessions.
func (n *Node) findUnused(ctx context.Context, sessions []string) ([]string, error) {
	responses, unreachable := roster.CallWorkers(ctx, n.roster, n.roster.UnfencedWorkersOf(n.cells.UpCells()), callInUse, sessions)
	if len(unreachable) > 0 {
		return nil, wire.Errorf(wire.Code_RETRY, "the user is at the quota of sessions, and node %s does not tell which of them are in use: retry", unreachable[0])
	}
	unused := slices.Clone(sessions)
	for _, used := range responses {
		unused = slices.DeleteFunc(unused, func(id string) bool { return slices.Contains(used, id) })
	}
	return unused, nil
}
