package worker

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// handlerRun is one run of a handler. It implements handler.Caller.
type handlerRun struct {
	w     *Worker
	req   *request
	fence handler.Fence
	began time.Duration
	batch *batch // nil for a query
	// before holds the commands of the earlier handlers in the same batch. They can be committed early if this handler
	// is slow.
	before batchPrefix
}

func (run *handlerRun) Context() context.Context  { return run.req.caller.context(run.w) }
func (run *handlerRun) ConfirmMethod(name string) { run.req.caller.appHandler.Store(&name) }

// errNotFirst is returned for a handler that must be the first of its batch, but is not. The batch ends before that
// request, and the request runs in a later batch.
var errNotFirst error = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the handler waits for the commit of earlier requests")}

// Protect implements handler.Caller. From now on the caller's cancellation or deadline no longer discards this run. If
// the argument is true and the run is not the first of its batch, Protect fails with errNotFirst. See also limit_quota.go.
func (run *handlerRun) Protect(first bool) error {
	if first && len(run.before.cmds) > 0 {
		return errNotFirst
	}
	now := run.w.cfg.Clock.Now()
	if first {
		if err := run.batch.checkOverQuota(run.req, now); err != nil {
			return err
		}
	}
	return run.req.caller.protect(now)
}

// handlerRequest returns what the handler may know about its request: the Fence, the caller's identity and permission,
// and the context.
func (run *handlerRun) handlerRequest() handler.Request {
	return handler.Request{
		Fence:       run.fence,
		IsStored:    run.req.origin.IsStored() || run.req.step != nil,
		IsUpgrade:   run.req.origin == handler.FromUpgrade,
		IsOfBackend: run.req.origin == handler.FromNode,
		Permission:  run.req.permission,
		Claims:      run.req.grant().GetClaims(),
		Tab:         run.req.tab,
		User:        run.req.user(),
		Caller:      run,
	}
}

// invokeHandler runs a request's handler on top of the changes of the batch's earlier handlers, and returns its Write.
// The two strings become Client and Identity of the handler's Fence. The caller sets the Write's origin. A handler's
// own error becomes the reply in the Write. invokeHandler fails only if the request has no outcome yet: with a
// handler.NotRunError, or with errNotServed if the request is left to the next owner.
func (b *batch) invokeHandler(r *request, client, identity string) (w *wire.Write, err error) {
	r.report, r.signals = nil, nil
	run := &handlerRun{w: b.s.w, req: r, batch: b, fence: handler.Fence{
		Session: b.s.id, Epoch: b.act.epoch, Client: client, Seq: cmp.Or(r.cause, r.seq), Identity: identity,
	}}
	r.external.adjustFence(&run.fence, b.act)
	if outcomes := r.step.GetSteps().GetOutcomes(); len(outcomes) > 0 { // all runs of a commit have one cause (P3)
		task := r.attemptRef.GetTask()
		run.fence.Client = wire.ClientOfTask(task) + " " + outcomes[0].GetKey()
		run.fence.Seq = b.act.causeOf(task)
	}
	span := b.s.w.startSpan(spanKinds[r.origin], r, &run.fence)
	span.startHandler(r)
	switch {
	case r.outcome != nil || r.refusal != nil:
		w = &wire.Write{Reply: cmp.Or(r.outcome, r.refusal)}
	case b.refusal != nil && !r.bypassesApplication():
		w = r.failWith(b.refusal)
	case b.over.IsClosing(), b.isClosing && !r.runsWhileClosing():
		w = r.failWith(errDestroyed)
	case b.awaitsJoin(r):
		err = handler.ErrAwaitsJoin
	case r.policy == &workPolicy:
		began := run.w.cfg.Clock.Now()
		w, err = run.runGuardedHandler()
		if took := run.w.cfg.Clock.Now() - began; took >= slowFailure && err == nil && !r.hasEnded(w.GetReply()) {
			r.wasted = took
		}
	default:
		w, err = run.runGuardedHandler()
	}
	span.endHandler(b, w.GetReply())
	return w, err
}

// failWith returns a Write without effects whose reply is err.
func (r *request) failWith(err error) *wire.Write {
	reply := handler.ErrorReply(err)
	reply.Seq = r.seq
	return &wire.Write{Reply: reply}
}

// runHandler runs the handler in a transaction and returns its Write. If the handler fails, or its caller gives up
// first, the Write has no changes and has the error as its reply. runHandler itself fails only if the request has no
// outcome yet: with a handler.NotRunError or errNotServed.
func (run *handlerRun) runHandler() (*wire.Write, error) {
	r, tx := run.req, run.batch.over.Begin(run.handlerRequest())
	payload, err := run.runUnlessAbandoned(tx)
	if why := run.batch.state.failure(); why != nil {
		err = handler.NotRunError{Err: why}
	}
	if err == nil && len(payload) > wire.SharedReplyBytesMax {
		err = wire.Errorf(
			wire.Code_REPLY_TOO_LARGE,
			"the reply has %d bytes, at most %d fit the reply cache: read it with a query instead",
			len(payload),
			wire.SharedReplyBytesMax,
		)
	}
	if err != nil {
		tx.Discard()
		if _, notRun := err.(handler.NotRunError); notRun || err == errNotServed {
			return nil, err
		}
		r.isDecided = handler.IsDecision(err) || r.origin == handler.FromMessage && handler.IsUntimelyAnswer(err)
		r.crashes = wire.CodeOf(err) == wire.Code_APP_CRASHED
		return r.failWith(err), nil
	}
	w, err := tx.Keep()
	if err != nil {
		return r.failWith(err), nil
	}
	r.signals = tx.Signals()
	w.Reply = &wire.Reply{Seq: r.seq, Payload: bytes.Clone(payload)} // copied, because the handler may reuse its buffer
	return w, nil
}

// runUnlessAbandoned runs the handler unless its caller has given up. It returns
// errNotServed if this node stopped serving the session before the handler began, or before it failed.
func (run *handlerRun) runUnlessAbandoned(tx *handler.Tx) ([]byte, error) {
	w, r, clock := run.w, run.req, run.w.cfg.Clock
	now := clock.Now()
	if why := r.caller.err(now); why != nil {
		return nil, why
	}
	if w.ctx.Err() != nil {
		return nil, errNotServed
	}
	run.began, run.before = now, batchPrefix{run.batch.cmds, run.batch.spans}
	run.batch.current.Store(run)
	if err := run.recheckBeforeCall(tx); err != nil {
		run.batch.current.Store(nil)
		return nil, cmp.Or(r.caller.markHandlerReturned(clock.Now()), err)
	}
	limit := w.startTimeLimit(&run.fence, r, false)
	// Pass a copy of the payload: the handler may modify it, and may run again.
	payload, err := w.dispatch(tx, r, bytes.Clone(r.payload))
	limit.stop(err)
	tx.End()
	now = clock.Now()
	why := r.caller.markHandlerReturned(now)
	run.end(now, payload, err, why)
	switch {
	case why != nil && why != errNotServed:
		return nil, why
	case err != nil && (why != nil || w.ctx.Err() != nil):
		return nil, errNotServed
	}
	return payload, err
}
