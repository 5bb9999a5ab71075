package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// Calls of clients and nodes, alarms, messages and hooks share one path: invokeHandler runs the handler and
// builds the Write, and applyResult applies the log's result to the activation.

// handlerRun is one run of a handler. It implements handler.Caller.
type handlerRun struct {
	w     *Worker
	req   *request
	fence handler.Fence
	began time.Duration
	batch *batch // nil for a query
}

func (run *handlerRun) Context() context.Context { return run.req.caller.context(run.w) }
func (run *handlerRun) ConfirmMethod()           { run.req.caller.methodExists = true }

// handlerRequest returns the request as its handler sees it.
func (run *handlerRun) handlerRequest() handler.Request {
	return handler.Request{Fence: run.fence, Internal: run.req.internal, Caller: run}
}

// invokeHandler runs a request's handler on top of the changes of the batch's earlier handlers. It returns the
// Write, to which the caller adds the request's origin. It returns nil if the request has no outcome:
// either r.notRun is set, or this node has stopped serving the session and the next owner runs it.
func (b *batch) invokeHandler(r *request, client, identity string) *wire.Write {
	r.notRun, r.report = nil, nil
	run := &handlerRun{w: b.s.w, req: r, batch: b, fence: handler.Fence{
		Session: b.s.id, Epoch: b.act.epoch, Client: client, Seq: cmp.Or(r.cause, r.seq), Identity: identity,
	}}
	r.external.adjustFence(&run.fence, b.act)
	span := b.s.w.startSpan(spanKinds[r.origin], r, &run.fence)
	span.startHandler(r)
	var w *wire.Write
	switch {
	case r.outcome != nil:
		w = &wire.Write{Reply: r.outcome}
	case b.refusal != nil && !r.bypassesApplication():
		w = r.failWith(b.refusal)
	case b.over.IsClosing():
		w = r.failWith(wire.Errorf(wire.Code_SESSION_CLOSED, "an earlier call has closed the session"))
	default:
		w = run.runGuardedHandler()
	}
	if span.endHandler(b, w.GetReply()); w != nil {
		w.Session, w.Epoch, w.Owner, r.label = b.s.id, b.act.epoch, b.act.owner, b.over.Label()
	}
	return w
}

// failWith returns a Write without effects whose reply is err.
func (r *request) failWith(err error) *wire.Write {
	reply := handler.ErrorReply(err)
	reply.Seq = r.seq
	return &wire.Write{Reply: reply}
}

// addWrite appends a complete Write to the commands. The log accepts it only on top of the state that its handler saw.
func (b *batch) addWrite(w *wire.Write) {
	if w.Follows = len(b.cmds) > 0; !w.Follows {
		w.Seen = b.act.change
	}
	w.Digest = wire.Digest(w)
	b.bytes += handler.EffectBytes(w) + len(w.GetReply().GetPayload())
	b.cmds = append(b.cmds, &wire.Command{Kind: &wire.Command_Write{Write: w}})
}

// The log takes proposals of up to 4 MiB. A batch ends once it has batchBytesMax, so that one more
// handler's effects always fit; see handler.EffectBytesMax.
const batchBytesMax = 512 << 10

// isFull reports whether the batch's remaining requests must wait for the next batch.
func (b *batch) isFull() bool { return b.bytes >= batchBytesMax }

// runHandler runs the handler and returns its Write. A handler that fails, or whose caller gives up first, leaves no
// changes. It returns nil if this node stopped serving the session before the handler began, or before it failed.
func (run *handlerRun) runHandler() *wire.Write {
	r, tx := run.req, run.batch.over.Begin(run.handlerRequest())
	payload, err := run.runUnlessAbandoned(tx)
	if err == nil && len(payload) > wire.SharedReplyBytesMax {
		err = wire.Errorf(wire.Code_REPLY_TOO_LARGE, "the reply has %d bytes, at most %d fit the reply cache: read it with a query instead", len(payload), wire.SharedReplyBytesMax)
	}
	if err != nil {
		if tx.Discard(); err == errNotServed {
			return nil
		}
		r.permanent = errors.As(err, new(handler.PermanentError))
		return r.failWith(err)
	}
	w, err := tx.Keep()
	if err != nil {
		return r.failWith(err)
	}
	w.Reply = &wire.Reply{Seq: r.seq, Payload: bytes.Clone(payload)} // copied, because the handler may reuse its buffer
	return w
}

// runUnlessAbandoned runs the handler unless its caller has given up. It returns
// errNotServed for an attempt that has no outcome.
func (run *handlerRun) runUnlessAbandoned(tx *handler.Tx) ([]byte, error) {
	w, r, clock := run.w, run.req, run.w.cfg.Clock
	now := clock.Now()
	if why := r.caller.err(now); why != nil {
		return nil, why
	}
	if w.ctx.Err() != nil {
		return nil, errNotServed
	}
	run.began = now
	run.batch.current.Store(run)
	limit := w.startTimeLimit(&run.fence, r, false)
	// Pass a copy of the payload: the handler may modify it, and may run again.
	payload, err := w.dispatch(tx, r, bytes.Clone(r.payload))
	limit.stop()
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
	if notRun, ok := err.(handler.NotRunError); ok {
		r.notRun = notRun.Err
		return nil, errNotServed
	}
	return payload, err
}

// applyResult applies the log's result of a command to the activation, or marks the
// activation as stale if the row has changed in another way. It reports whether this
// worker still serves the session. s.mu is held.
func (b *batch) applyResult(r *request, cmd *wire.Command, res *wire.Result) bool {
	s := b.s
	switch code := res.GetCode(); {
	case s.act != b.act:
		return false
	case endsOwnership(code):
		s.deactivateAfterRefusal(code)
		return false
	case code == wire.Code_SEQ_MISMATCH && cmd.GetWrite().GetSeen() != 0 && res.GetBefore() != s.act.change:
		s.stale = true
	case code == wire.Code_OK:
		follows := !s.stale && !res.GetDuplicate() && res.GetBefore() == s.act.change && res.GetDigest() == cmd.GetWrite().GetDigest()
		if follows {
			s.act.applyCommand(cmd, res)
			if len(cmd.GetWrite().GetChanges()) > 0 {
				s.act.label = r.label
			}
		} else {
			s.stale = true
		}
	}
	return true
}

// endsOwnership reports whether the log refused a command because its epoch is over.
func endsOwnership(code wire.Code) bool {
	switch code {
	case wire.Code_STALE_EPOCH, wire.Code_STALE_INCARNATION, wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED,
		wire.Code_OTHER_CELL:
		return true
	}
	return false
}
