package server

import (
	"context"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/operator"
)

const (
	// confirmTimeout is how long the application has to confirm a move. After that the move is
	// deferred.
	confirmTimeout = time.Second
	// overloadedFor is how long a move is deferred when its target's worker is
	// stalled.
	overloadedFor = 5 * time.Second
)

// MoveOffer describes a planned move of a session, which Config.ConfirmMove may
// reject or defer.
type MoveOffer struct {
	Session  string
	From, To string // node names
	// Leaving is true if this node is the source of the move, and false if it is
	// the target.
	Leaving  bool
	Attached bool   // a client is connected
	Reason   string // as in MigrateRequest
	Priority uint32
	By       string
}

// Confirmation is the response to a MoveOffer: AcceptMove, RejectMove or DeferMove. The zero
// value accepts.
type Confirmation struct{ c director.Confirmation }

// AcceptMove lets a session move.
func AcceptMove() Confirmation { return Confirmation{} }

// RejectMove keeps a session where it is.
func RejectMove(reason string) Confirmation { return Confirmation{director.Reject(reason)} }

// DeferMove keeps a session where it is until after has passed. Then the move is offered
// again.
func DeferMove(reason string, after time.Duration) Confirmation {
	return Confirmation{director.Defer(reason, after)}
}

// moveConfirmer decides whether this node agrees to a move, as its source or target.
type moveConfirmer struct {
	self    string                                        // this node's id
	app     func(context.Context, MoveOffer) Confirmation // Config.ConfirmMove; may be nil
	stalled func() bool                                   // the worker's proposals get no results
	nameOf  func(id string) string
	log     *slog.Logger
	pending sync.Map // the sessions for which a call of app is still running
}

// confirmMoves responds to the director's offers of moves off or onto this node.
func (m *moveConfirmer) confirmMoves(ctx context.Context, req *wire.ConfirmReq) (*wire.ConfirmResp, error) {
	resp := &wire.ConfirmResp{Answers: make([]*wire.MoveAnswer, len(req.GetOffers()))}
	var wg sync.WaitGroup
	for i, o := range req.GetOffers() {
		c := m.checkStalled(o)
		if c.Verdict != wire.Verdict_VERDICT_ACCEPT || m.app == nil {
			resp.Answers[i] = c.Proto()
			continue
		}
		wg.Go(func() { resp.Answers[i] = m.confirmWithApp(ctx, o).Proto() })
	}
	wg.Wait()
	return resp, nil
}

// checkStalled defers a move to this node while its worker is stalled, because
// the session could not be served here.
func (m *moveConfirmer) checkStalled(o *wire.MoveOffer) director.Confirmation {
	if o.GetTarget().GetWorker() == m.self && m.stalled() {
		return director.Defer("the target cannot reach the log at the moment", overloadedFor)
	}
	return director.Accept()
}

// confirmWithApp calls the application, and defers the move after confirmTimeout. It also
// defers it while an earlier call for the same session is still running.
func (m *moveConfirmer) confirmWithApp(ctx context.Context, o *wire.MoveOffer) director.Confirmation {
	late := director.Defer("the application did not answer in time", confirmTimeout)
	if _, running := m.pending.LoadOrStore(o.GetSession(), true); running {
		return late
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	result := make(chan director.Confirmation, 1)
	go func() { // it runs until the application returns, however late
		defer cancel()
		result <- func() director.Confirmation {
			defer m.pending.Delete(o.GetSession()) // before sending the result: the next offer may follow at once
			return m.callApp(ctx, o)
		}()
	}()
	select {
	case c := <-result:
		return c
	case <-ctx.Done():
		return late
	}
}

// callApp calls the application. A panic rejects the move.
func (m *moveConfirmer) callApp(ctx context.Context, o *wire.MoveOffer) (c director.Confirmation) {
	defer func() {
		if p := recover(); p != nil {
			m.log.Error("ConfirmMove panicked", "session", o.GetSession(), "panic", p, "stack", string(debug.Stack()))
			c = director.Reject("the application failed when it was asked")
		}
	}()
	return m.app(ctx, MoveOffer{
		Session: o.GetSession(), From: m.nameOf(o.GetSource().GetWorker()), To: m.nameOf(o.GetTarget().GetWorker()),
		Leaving: o.GetSource().GetWorker() == m.self, Attached: o.GetAttached(), Reason: operator.ReasonName(o.GetReason()),
		Priority: o.GetPriority(), By: o.GetBy(),
	}).c
}
