package worker

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// callsMax bounds the queued calls of nodes for one session.
const callsMax = 1024

// call is a call from the application on a node. It takes effect once, like a
// client's request: the node has a dedup window in the session's row.
type call struct {
	caller *wire.Owner
	req    *request
	answer chan callAnswer // has capacity 1, so that sending the result never blocks
}

type callAnswer struct {
	reply *wire.Reply
	err   error
}

func (c *call) fail(err error) { c.answer <- callAnswer{err: err} }

var errNotOwner = wire.Errorf(wire.Code_RETRY, "the session was not served here: retry at its owner")

// Call runs a method on a session that this worker owns, for the application of a node. The
// reply is the outcome, also if that is a handler's error. After an error nothing is known
// to have happened, and the call may be repeated with the same seq.
func (w *Worker) Call(ctx context.Context, caller *wire.Owner, f *wire.CallReq) (*wire.Reply, error) {
	c := &call{caller: caller, answer: make(chan callAnswer, 1), req: &request{
		seq: f.GetSeq(), ack: f.GetAck(), again: f.GetAgain(), method: f.GetMethod(), payload: f.GetPayload(), internal: true, origin: FromNode,
	}}
	if us := f.GetTimeoutUs(); us > 0 && us < timeoutUSMax {
		c.req.caller.expires = w.cfg.Clock.Now() + time.Duration(us)*time.Microsecond
	}
	var sum store.Summary
	var found bool
	w.cfg.View(func(st *store.Store) { sum, found = st.Session(f.GetSession()) })
	if !found || sum.Owner.GetWorker() != w.cfg.ID || sum.Owner.GetIncarnation() != w.Incarnation() || w.Stalled() {
		return nil, errNotOwner
	}
	var err error
	w.withSession(sum.ID, func(s *session) {
		if len(s.calls) >= callsMax {
			err = wire.Errorf(wire.Code_OVERLOADED, "too many calls wait for the session")
			return
		}
		s.calls = append(s.calls, c)
		if s.act == nil {
			s.enqueueOp(activateOp(sum))
		}
		s.wakeActor()
	})
	if err != nil {
		return nil, err
	}
	select {
	case a := <-c.answer:
		return a.reply, a.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the call is still running: retry to get its outcome")
	case <-w.ctx.Done():
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down: retry at the next owner")
	}
}

// Find returns where a session is served, for a call of this node. The local
// state machine may not know a new session yet, so a missing session is looked
// up in the log.
func (w *Worker) Find(ctx context.Context, session string) (*wire.Location, error) {
	loc := w.localLocation(session)
	if !loc.GetFound() {
		var err error
		if loc, err = w.lookups.locateSession(ctx, session); err != nil {
			return nil, wire.Errorf(wire.Code_RETRY, "the log does not answer: %v", err)
		}
		if !loc.GetFound() {
			return nil, wire.Errorf(loc.GetGone(), "there is no session %q", session)
		}
	}
	return w.ensureOwner(ctx, session, loc)
}

// refuseNodeCalls fails the queued calls, so that their callers retry at the
// session's next owner. s.mu is held.
func (s *session) refuseNodeCalls() {
	for _, c := range s.calls {
		c.fail(errNotOwner)
	}
	s.calls = nil
}

// takeNodeCallBatch returns a batch for the next queued call. It answers repeated calls
// from the reply cache. s.mu is held.
func (s *session) takeNodeCallBatch() *batch {
	if s.act == nil {
		s.refuseNodeCalls()
		return nil
	}
	for len(s.calls) > 0 {
		c := s.calls[0]
		s.calls = s.calls[1:]
		if win := s.act.windows[store.NodeWindowName(c.caller)]; win != nil && win.replies[c.req.seq] != nil {
			c.answer <- callAnswer{reply: win.replies[c.req.seq]}
			continue
		}
		return &batch{s: s, act: s.act, reqs: []*request{c.req}, call: c}
	}
	s.deactivateIfIdle()
	return nil
}

// runNodeCall runs the handler and builds its command.
func (b *batch) runNodeCall() {
	c, r := b.call, b.reqs[0]
	w := b.invokeHandler(r, newOverlay(b.act, 1), store.NodeWindowName(c.caller), b.act.opener)
	if w == nil {
		c.fail(errNotOwner)
		return
	}
	w.Caller, w.Seq, w.Ack = c.caller, r.seq, r.ack
	b.addWrite(w)
}

// handleNodeCallResult handles the log's result for a node's call. s.mu is held.
func (b *batch) handleNodeCallResult(res []*wire.Result, err error) {
	s, c := b.s, b.call
	if err != nil {
		c.fail(err)
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN && s.act == b.act {
			s.deactivate(code, "the node is shutting down: try another node")
		}
		return
	}
	served := b.applyResult(b.cmds[0], res[0])
	switch code := res[0].GetCode(); {
	case code == wire.Code_OK:
		c.answer <- callAnswer{reply: res[0].GetReply()}
		if served && !s.stale {
			s.sendAllPushes()
		}
	case endsOwnership(code), code == wire.Code_REPLY_CACHE_FULL:
		c.fail(errNotOwner)
	case code == wire.Code_CLIENT_GONE, code == wire.Code_REPLY_GONE:
		c.fail(wire.Errorf(wire.Code_CLIENT_GONE, "the calling node was considered dead: it is not known whether the call took effect"))
	default:
		c.fail(wire.Errorf(code, "%s", refusalMessage(code)))
	}
}
