package worker

import (
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
)

// NodeCalls is the owner's end of node calls: calls, queries, opens and closes that a node sends for its own application
// or for an HTTP client. Package backend is the sending end.
type NodeCalls struct{ w *Worker }

// NodeCalls returns the part of the worker that serves the requests of nodes, as opposed to those on clients' streams.
func (w *Worker) NodeCalls() NodeCalls { return NodeCalls{w} }

// Incarnation returns the worker's current incarnation, or 0.
func (n NodeCalls) Incarnation() uint64 { return n.w.Incarnation() }

// Open opens a session without attaching a client; see ingress.Server.Open.
func (n NodeCalls) Open(ctx context.Context, f *wire.OpenReq, identity string, client *ingress.Admission) error {
	return n.w.ingress.Open(ctx, f, identity, client)
}

// Serve runs a node's request on a session that this worker owns. The request is a list of calls, a query, or else a
// close. The string is the id of the sending node. After an error that node may send the request again.
func (n NodeCalls) Serve(ctx context.Context, from string, f *wire.CallReq) (*wire.CallResp, error) {
	w := n.w
	sum := w.readSummary(f.GetSession())
	if !w.isOwner(sum.Owner) || w.Stalled() {
		if len(f.GetCalls()) == 0 {
			return nil, errNotOwner
		}
		return &wire.CallResp{Refusal: refusalOf(errNotOwner), Untouched: true}, nil
	}
	caller := &wire.Owner{Worker: from, Incarnation: f.GetIncarnation()}
	client := "node " + f.GetInstance()
	switch {
	case len(f.GetCalls()) > 0:
		return n.serveCalls(ctx, sum, f.Life(), caller, client, f.GetCalls())
	case f.GetQuery() != nil:
		q := nodeQuery{w: w, sum: sum, client: client, req: n.newRequest(sum.ID, f.GetQuery())}
		if x := q.req.external; x != nil {
			if err := w.shedder.refuse(w.demandOfQuery(sum.ID, q.req, x.caller.Key())); err != nil {
				if q.req.method != kv.MethodPeek {
					w.renewals.noteUse(sum)
				}
				return &wire.CallResp{Replies: []*wire.Reply{refusalOf(err)}}, nil
			}
		}
		return q.serve(ctx)
	}
	return &wire.CallResp{}, n.serveClose(ctx, sum.ID, f.Life(), f.GetCloseKey())
}

// isOwner reports whether the argument names this worker and its current incarnation.
func (w *Worker) isOwner(o *wire.Owner) bool {
	return o.GetWorker() == w.cfg.ID && o.GetIncarnation() == w.Incarnation()
}

func (n NodeCalls) newRequest(session string, c *wire.NodeCall) *request {
	r := &request{
		origin:      handler.FromNode,
		seq:         c.GetSeq(),
		again:       c.GetAgain(),
		method:      c.GetMethod(),
		payload:     c.GetPayload(),
		permission:  wire.Permission_PERMISSION_INTERNAL,
		traceparent: c.GetTraceparent(),
	}
	r.resent, r.cause, r.old = c.GetAgain(), c.GetFirstSeq(), c.GetEarlierOwners() >= 2
	if c.GetCaller() != nil {
		r.setExternalCaller(session, c)
	} else if r.method == wire.TaskCallMethod {
		r.unwrapTaskCall()
	}
	if us := c.GetTimeoutUs(); us > 0 && us < timeoutUSMax {
		r.caller.expires = n.w.cfg.Clock.Now() + time.Duration(us)*time.Microsecond
	}
	return r
}

func (n NodeCalls) serveCalls(
	ctx context.Context,
	sum state.Summary,
	life wire.Life,
	caller *wire.Owner,
	client string,
	calls []*wire.NodeCall,
) (*wire.CallResp, error) {
	l := &callList{life: life, caller: caller, client: client, window: state.NodeWindowName(caller), done: make(chan struct{})}
	for _, c := range calls {
		r := n.newRequest(sum.ID, c)
		r.ack = calls[0].GetSeq()
		l.reqs = append(l.reqs, r)
	}
	if err := n.w.shedCalls(sum, l.reqs); err != nil {
		return &wire.CallResp{Refusal: refusalOf(err), Untouched: true}, nil
	}
	if slices.ContainsFunc(calls, func(c *wire.NodeCall) bool { return c.GetMethod() == wire.TaskReportMethod }) {
		n.w.paceTaskReport(ctx, sum.ID)
	}
	n.w.withSession(sum.ID, func(s *session) {
		if len(s.calls) >= callsMax {
			l.end(wire.Errorf(wire.Code_OVERLOADED, "too many calls wait for the session"))
			return
		}
		if !s.admitsNodeRequest(sum, l.reqs[0]) {
			n.w.renewals.noteUse(sum)
			l.end(errNoMemory)
			s.removeIfIdle()
			return
		}
		s.calls = append(s.calls, l)
		s.keepActive()
		if s.act == nil {
			s.enqueueOp(activateOp(sum))
		}
		s.wakeActor()
	})
	if err := n.await(ctx, l.done); err != nil {
		return nil, err
	}
	return &l.resp, nil
}

// await waits until done is closed. It fails if ctx ends or the worker stops first.
func (n NodeCalls) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the request is still running: retry to get its outcome")
	case <-n.w.ctx.Done():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down: retry at the next owner")
	}
}

// serveClose closes a session, unless its id now belongs to another session than the one that the wire.Life names. The
// owner itself proposes the Close command, so that it has stopped answering queries under its lease by the time the
// caller gets the response.
func (n NodeCalls) serveClose(ctx context.Context, id string, life wire.Life, key *wire.KeyedCall) error {
	loc := n.w.router.LocalLocation(id)
	if !loc.Life().IsSameSession(life) || !n.w.isOwner(loc.GetOwner()) {
		return errNotOwner
	}
	cmd := &wire.CloseSession{Session: id, Epoch: loc.GetEpoch(), Owner: loc.GetOwner(), Key: key}
	done, code := make(chan struct{}), wire.Code_RETRY
	n.w.withSession(id, func(s *session) {
		s.enqueueOp(op{
			refuse: func() { close(done) },
			build:  func(*session) []*wire.Command { return []*wire.Command{{Kind: &wire.Command_Close{Close: cmd}}} },
			done: func(s *session, res []*wire.Result, err error) {
				if err == nil {
					code = res[0].GetCode()
				}
				if code == wire.Code_OK {
					s.deactivate(wire.Code_SESSION_CLOSED, "the application has closed the session")
				}
				close(done)
			},
		})
	})
	if err := n.await(ctx, done); err != nil {
		return err
	}
	switch code {
	case wire.Code_OK:
		return nil
	case wire.Code_IDEMPOTENCY_KEY_REUSED:
		return wire.ErrCloseAnswered
	}
	return errNotOwner
}
