package access

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/leader/cells"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/internal/node/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/ingress"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

// CallersConfig holds the dependencies of Callers. All fields are required.
type CallersConfig struct {
	Gate *admission.Gate
	View func(func(*store.Reader))
	// Subscribe registers a receiver of the events of the replicated state.
	Subscribe func(func(index uint64, events []store.Event))
	// Serve serves a client's stream until it ends.
	Serve  func(*rpcnet.Stream, *wire.ClientFrame, ingress.Admission)
	Roster *roster.Roster
	Cells  *cells.Client
	Clock  env.Clock
}

// Callers passes the streams of authorized clients through the gate, and finds out which sessions are in use.
type Callers struct {
	cfg     CallersConfig
	losses  *lossWatch
	charges *chargeReporter
}

// NewCallers returns Callers. Run must follow.
func NewCallers(cfg CallersConfig) *Callers {
	losses := &lossWatch{view: cfg.View, lost: cfg.Gate.RecordLostNode, changed: make(chan struct{}, 1)}
	cfg.Subscribe(losses.observe)
	losses.check()
	return &Callers{cfg, losses, &chargeReporter{roster: cfg.Roster, clock: cfg.Clock, added: make(chan struct{}, 1)}}
}

// Run tells the gate of lost nodes, and other nodes of their callers' work, until ctx ends.
func (c *Callers) Run(ctx context.Context) {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	reporter.Go(func() { c.charges.run(ctx) })
	c.losses.run(ctx)
}

// RegisterPeerCalls serves the requests of FindUnused, and the charges of other nodes.
func (c *Callers) RegisterPeerCalls(s *peer.Services) {
	callInUse.Register(s, c.serveInUse)
	callCharge.Register(s, c.serveCharge)
}

// ServeClient serves the stream of an authorized client, within the limits of its user or address.
func (c *Callers) ServeClient(st *rpcnet.Stream, first *wire.ClientFrame, who ingress.Admission) {
	if st.Relayed() && who.Grant != nil && !admission.IsExempt(who.Grant) {
		st.SetMeter(relayedMeter{c.charges, st.RelayName(), c.cfg.Gate, who.Grant})
	}
	if st.Relayed() || who.Grant == nil { // the client's own node limits it
		c.cfg.Serve(st, first, who)
		return
	}
	port, attach := admission.WebSocket, first.GetAttach()
	if st.ALPN() == rpcnet.ALPNUser {
		port = admission.QUIC
	}
	caller := c.cfg.Gate.Admit(
		admission.Credentials{Port: port, Grant: who.Grant, Session: cmp.Or(attach.GetSession(), first.GetOpen().GetSession())},
	)
	defer caller.Leave()
	var err error
	if attach.GetListen() {
		err = caller.Listen(attach.GetInstance())
	} else if open := first.GetOpen(); open.GetListen() {
		err = caller.Listen(open.GetInstance())
	}
	if err == nil && (caller.HasRate() || who.Grant.GetIdentity() != "") { // only a user's quota asks which sessions are in use
		st.SetMeter(clientMeter{caller})
		if len(attach.GetToken()) == 0 { // a move waits for its clients
			err = caller.Await(st.Context(), attachWork(c.cfg.View, attach))
		}
	}
	if err != nil {
		st.Bye(wire.CodeOf(err), wire.AsError(err).Message)
		return
	}
	c.cfg.Serve(st, first, who)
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
	message := f.GetStreamInput().GetMessage()
	if req != nil || f.GetSignal() != nil || f.GetStreamInput() != nil || f.GetFollow() != nil {
		m.caller.Use()
	}
	if f.GetCancel() != nil || len(message) > 0 || req != nil && !req.GetReadOnly() {
		work = admission.WorkCall
	}
	return m.caller.Await(ctx, work+len(req.GetPayload())+len(f.GetSignal().GetPayload())+len(f.GetFollow().GetPayload())+len(message))
}

func (m clientMeter) ChargeResponse(bytes int) { m.caller.Charge(admission.WorkOfReading(bytes)) }

func (m clientMeter) ChargeWrites(bytes int) { m.caller.Charge(admission.WorkOfWriting(bytes)) }

func (m clientMeter) AwaitRun(ctx context.Context) error {
	return m.caller.Await(ctx, admission.WorkQuery)
}

func (m clientMeter) ChargeRun(bytes int) { m.ChargeResponse(bytes) }

// callInUse requests those of some sessions that are in use at a node.
var callInUse = peer.Method[[]string, []string]{Name: "node.in-use", ServedBy: peer.AnyNode}

func (c *Callers) serveInUse(_ context.Context, sessions []string) ([]string, error) {
	c.losses.check()
	return c.cfg.Gate.InUse(sessions), nil
}

// FindUnused returns those of some sessions that no caller uses at any node. The nodes of a cell that is down are not
// asked, because they reach none of these sessions.
func (c *Callers) FindUnused(ctx context.Context, sessions []string) ([]string, error) {
	responses, unreachable := roster.CallWorkers(
		ctx,
		c.cfg.Roster,
		c.cfg.Roster.UnfencedWorkersOf(c.cfg.Cells.UpCells()),
		callInUse,
		sessions,
	)
	if len(unreachable) > 0 {
		return nil, wire.Errorf(
			wire.Code_RETRY,
			"the user is at the quota of sessions, and node %s does not tell which of them are in use: retry",
			unreachable[0],
		)
	}
	unused := slices.Clone(sessions)
	for _, used := range responses {
		unused = slices.DeleteFunc(unused, func(id string) bool { return slices.Contains(used, id) })
	}
	return unused, nil
}
