package access

import (
	"cmp"
	"context"
	"sync"

	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/ingress"
)

// CallersConfig holds the dependencies of Callers. All fields are required.
type CallersConfig struct {
	Gate *admission.CallerGate
	View func(func(*state.Reader))
	// Serve serves a client's stream until it ends.
	Serve  func(*rpcnet.Stream, *wire.ClientFrame, ingress.Admission)
	Roster *roster.Roster
	Clock  env.Clock
}

// Callers passes the streams of authorized clients through the gate.
type Callers struct {
	cfg     CallersConfig
	charges *chargeReporter
	alarms  *chargeReporter
}

// NewCallers returns Callers. Run must follow.
func NewCallers(cfg CallersConfig) *Callers {
	newReporter := func() *chargeReporter {
		return &chargeReporter{roster: cfg.Roster, clock: cfg.Clock, added: make(chan struct{}, 1)}
	}
	return &Callers{cfg: cfg, charges: newReporter(), alarms: newReporter()}
}

// Run tells other nodes of their callers' work until ctx ends.
func (c *Callers) Run(ctx context.Context) {
	var reporters sync.WaitGroup
	reporters.Go(func() { c.alarms.run(ctx, alarmReportPause) })
	c.charges.run(ctx, reportPause)
	reporters.Wait()
}

// RegisterPeerCalls serves the charges of other nodes.
func (c *Callers) RegisterPeerCalls(s *peer.Services) {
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
	if err == nil && caller.HasRate() {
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
func attachWork(view func(func(*state.Reader)), f *wire.AttachReq) int {
	var s state.Summary
	view(func(st *state.Reader) { s, _ = st.Session(f.GetSession()) })
	loading := admission.WorkOfReading(int(s.Bytes - s.ItemBytes))
	switch {
	case !f.GetListen():
		return admission.WorkAttach + loading
	case s.Attached == 0:
		return admission.WorkListen + loading
	}
	return admission.WorkListen
}

// clientMeter charges a client's frames to its caller's rate. Pushes are free, because other callers cause them.
type clientMeter struct{ caller *admission.Caller }

func (m clientMeter) AwaitFrame(ctx context.Context, f *wire.ClientFrame) error {
	work, req := admission.WorkQuery, f.GetRequest()
	message := f.GetStreamInput().GetMessage()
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
