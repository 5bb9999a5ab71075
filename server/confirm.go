package server

import (
	"context"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/director"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// confirmTime is what the application has to answer; none is a deferral.
	confirmTime = time.Second
	// overloadedFor is how long a target that cannot keep up asks to be left
	// alone.
	overloadedFor = 5 * time.Second
)

// MoveOffer is a move of a session that a node's application may object to.
type MoveOffer struct {
	Session  string
	From, To string // node names
	// Leaving: this node is the source, else the target.
	Leaving  bool
	Attached bool   // a client is connected
	Reason   string // as in MigrateRequest
	Priority uint32
	By       string
}

// Confirmation is the answer to a MoveOffer: AcceptMove, RejectMove or DeferMove. The
// zero value accepts.
type Confirmation = director.Confirmation

// AcceptMove lets a session move.
func AcceptMove() Confirmation { return director.Accept() }

// RejectMove keeps a session where it is.
func RejectMove(reason string) Confirmation { return director.Reject(reason) }

// DeferMove keeps a session where it is until after has passed; then the move is
// asked for again.
func DeferMove(reason string, after time.Duration) Confirmation { return director.Defer(reason, after) }

// moveConfirmer decides whether this node agrees to a move, as its source or target.
type moveConfirmer struct {
	self    string                                        // this node's id
	app     func(context.Context, MoveOffer) Confirmation // Config.ConfirmMove; may be nil
	stalled func() bool                                   // the worker's proposals get no results
	nameOf  func(id string) string
	log     *slog.Logger
	asked   sync.Map // the sessions for which a call of app is still running
}

// confirmMoves answers the director about moves off or onto this node.
func (m *moveConfirmer) confirmMoves(ctx context.Context, req *wire.ConfirmReq) (*wire.ConfirmResp, error) {
	resp := &wire.ConfirmResp{Answers: make([]*wire.MoveAnswer, len(req.GetOffers()))}
	var wg sync.WaitGroup
	for i, o := range req.GetOffers() {
		c := m.fit(o)
		if c.Verdict != wire.Verdict_VERDICT_ACCEPT || m.app == nil {
			resp.Answers[i] = c.Proto()
			continue
		}
		wg.Go(func() { resp.Answers[i] = m.askApp(ctx, o).Proto() })
	}
	wg.Wait()
	return resp, nil
}

// fit is the node's own answer: a target whose commands do not come back would
// only make its new sessions wait.
func (m *moveConfirmer) fit(o *wire.MoveOffer) Confirmation {
	if o.GetTarget().GetWorker() == m.self && m.stalled() {
		return director.Defer("the target cannot reach the log at the moment", overloadedFor)
	}
	return director.Accept()
}

// askApp waits for the application no longer than it said it would, and asks it nothing
// of a session of which it owes an answer still.
func (m *moveConfirmer) askApp(ctx context.Context, o *wire.MoveOffer) Confirmation {
	late := director.Defer("the application did not answer in time", confirmTime)
	if _, owed := m.asked.LoadOrStore(o.GetSession(), true); owed {
		return late
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	answer := make(chan Confirmation, 1)
	go func() { // for as long as the application likes: Go cannot end it
		defer cancel()
		answer <- func() Confirmation {
			defer m.asked.Delete(o.GetSession()) // first: the next question may come at once
			return m.callApp(ctx, o)
		}()
	}()
	select {
	case c := <-answer:
		return c
	case <-ctx.Done():
		return late
	}
}

// callApp has a panic of the application keep the session where it is.
func (m *moveConfirmer) callApp(ctx context.Context, o *wire.MoveOffer) (c Confirmation) {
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
	})
}
