package worker

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// nodeQuery is a query that a node has sent, for its own application or for an HTTP client. It activates its session,
// and runs like a client's query (see read.go).
type nodeQuery struct {
	w      *Worker
	sum    state.Summary
	client string
	req    *request
	// needsUpgrade is set for the second run of a query whose first run found that the session must be created, or
	// that an app must convert its state to a newer version.
	needsUpgrade bool
}

func (q nodeQuery) serve(ctx context.Context) (*wire.CallResp, error) {
	defer context.AfterFunc(ctx, func() { q.req.caller.abandon(errGaveUp) })()
	if err := q.awaitVisibleCommit(ctx); err != nil {
		return nil, err
	}
	resp, err := q.bindAndRun(ctx)
	if err != handler.ErrNeedsUpgrade {
		return resp, err
	}
	q.needsUpgrade = true
	q.req.caller.resetForRerun()
	if resp, err = q.bindAndRun(ctx); err == handler.ErrNeedsUpgrade {
		err = errNotOwner // the caller retries
	}
	return resp, err
}

func (q nodeQuery) bindAndRun(ctx context.Context) (*wire.CallResp, error) {
	var reservation replyReservation
	if x := q.req.external; x != nil {
		reservation = q.w.replyRooms.reserve(ctx, x.caller.Key(), q.req.method, q.w.cfg.Clock.Now())
		defer reservation.release()
		if ctx.Err() != nil {
			return nil, errRetry
		}
	}
	if !q.reserveMemory() {
		q.w.renewals.noteUse(q.sum)
		return nil, errNoMemory
	}
	rd, err := q.bindToActivation(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := q.run(rd)
	if err != nil {
		return nil, err
	}
	reservation.observe(len(resp.GetReplies()[0].GetPayload()), q.w.cfg.Clock.Now())
	if !q.confirm(ctx, rd) {
		return nil, errNotOwner
	}
	if q.isUse(rd) {
		if err := q.w.renewals.awaitIfOverdue(ctx, q.sum); err != nil {
			return nil, err
		}
	}
	return resp, nil
}

// isUse reports whether the query restarts its session's TTL. An operator's inspection does not, nor does a peek.
func (q nodeQuery) isUse(rd *read) bool {
	return rd.refusal == nil && !q.req.isNodesRead() && q.req.method != kv.MethodPeek
}

// reserveMemory reports whether the session may be active for the query. If so, the caller must activate it.
func (q nodeQuery) reserveMemory() (ok bool) {
	q.w.withSession(q.sum.ID, func(s *session) {
		ok = s.admitsNodeRequest(q.sum, q.req)
		if !ok {
			s.removeIfIdle()
		}
	})
	return ok
}

// bind prepares the query to run on a snapshot of an activation's present state, with the given keys and items.
func (q nodeQuery) bind(act *activation, c contents) *read {
	rd := &read{act: act, req: q.req, lastPush: wire.PushCursor{Life: act.life, Seq: act.outbox.Last()}}
	rd.bind(q.w, c, handler.Fence{Session: q.sum.ID, Epoch: act.epoch, Client: q.client, Seq: q.req.seq, Identity: act.opener})
	return rd
}

// bindToActivation prepares the query to run on a snapshot of the session's activation. It activates the session if
// necessary, and waits for that. The error errNotOwner tells the calling node to retry.
func (q nodeQuery) bindToActivation(ctx context.Context) (*read, error) {
	var rd *read
	done := make(chan struct{})
	var isDecided atomic.Bool // the query is bound, or its caller has given up: whichever comes second closes the contents
	// tryBind reports false, and does nothing, if the replica is ahead of the activation.
	tryBind := func(s *session) bool {
		if q.needsUpgrade && s.act != nil {
			s.upgrade.request(s)
			s.wakeActor()
		}
		if s.service() == serviceServing && !s.upgrade.isPending(s) {
			c, ok := s.readContents(true)
			if !ok {
				return false
			}
			rd = q.bind(s.act, c)
			rd.refusal = cmp.Or(rd.refusal, s.upgrade.refusal(s))
		}
		close(done)
		if rd != nil && isDecided.Swap(true) {
			rd.state.close()
		}
		return true
	}
	bind := func(s *session) { // no command is in flight
		if !tryBind(s) {
			s.handleReplicaAhead()
			close(done)
		}
	}
	q.w.withSession(q.sum.ID, func(s *session) {
		if !q.req.isNodesRead() {
			s.keepActive()
		}
		if s.act != nil && tryBind(s) {
			return
		}
		wake := activateOp(q.sum)
		s.enqueueOp(op{
			refuse: func() { close(done) },
			build: func(s *session) []*wire.Command {
				if s.act != nil {
					bind(s)
				}
				return wake.build(s)
			},
			local:  wake.local,
			before: wake.before,
			done: func(s *session, res []*wire.Result, err error) {
				wake.done(s, res, err)
				bind(s)
			},
		})
	})
	if err := q.w.NodeCalls().await(ctx, done); err != nil {
		if isDecided.Swap(true) {
			rd.state.close()
		}
		return nil, err
	}
	if rd == nil {
		return nil, errNotOwner
	}
	return rd, nil
}

func (q nodeQuery) run(rd *read) (*wire.CallResp, error) {
	reply := &wire.Reply{Seq: q.req.seq}
	if x := q.req.external; x != nil {
		x.adjustFence(&rd.run.fence, rd.act)
		rd.refusal = cmp.Or(q.w.access.checkExternalCaller(q.sum.ID, rd.act, q.req, wire.Permission_PERMISSION_LISTEN), rd.refusal)
	}
	began := q.w.cfg.Clock.Now()
	if q.isUse(rd) {
		q.w.renewals.noteUse(q.sum)
		q.w.recentReads.add(q.sum.ID, began)
	}
	payload, err := rd.runHandler()
	if err == handler.ErrNeedsUpgrade {
		return nil, err
	}
	reply.Payload, reply.Code, reply.Message = rd.outcome(payload, err)
	rd.recordRun(q.w.cfg.Clock.Now()-began, reply.Payload, reply.Code)
	if q.req.caller.markHandlerReturned(0) == errGaveUp && err != nil {
		return nil, errRetry // the handler may have failed only because its context was cancelled, as when a node stops
	}
	if why := rd.interruption(err); why != nil {
		return nil, why
	}
	last := rd.lastPush
	return &wire.CallResp{
		Replies:    []*wire.Reply{q.req.concealReply(reply)},
		LastSeq:    last.Seq,
		FirstEpoch: last.Life.FirstEpoch,
		Recovery:   last.Life.Recovery,
	}, nil
}

// confirm reports whether the state that a query has read was the session's latest, so that its result may be sent. The
// session was served here and not frozen when the state was taken. So no other worker can have written, unless this
// incarnation had been fenced. The lease, or else the leader, proves that it had not.
//
// The query names only a session id. If the session may have ended, another session may have that id at another owner.
// The replica must then also show that this session still exists.
func (q nodeQuery) confirm(ctx context.Context, rd *read) bool {
	if q.mayHaveEnded(rd.act, rd.state.attributes) {
		position, ok := q.w.proposeMarker(ctx, rd.act.owner)
		return ok && q.w.cfg.WaitApplied(ctx, position>>state.PositionBits) == nil &&
			q.w.router.LocalLocation(q.sum.ID).Life().IsSameSession(rd.act.life)
	}
	if _, ok := q.w.leaseLeft(rd.act.owner.GetIncarnation()); ok {
		return true
	}
	_, ok := q.w.proposeMarker(ctx, rd.act.owner)
	return ok
}

// mayHaveEnded reports whether the session could have ended in a log entry that the local replica has not applied. That
// is possible if its Close was proposed, or if its time is nearly over. read has the attributes that the query has seen,
// which may give the session less time than those in the replica.
func (q nodeQuery) mayHaveEnded(act *activation, read wire.Attributes) (may bool) {
	nowUS := q.w.cfg.LogTime()
	q.w.cfg.View(func(st *state.Reader) {
		s := st.Header(q.sum.ID)
		may = mayHaveExpired(st, s, nowUS) || s.FirstEpoch != act.life.FirstEpoch
		may = may || read.TTLUS < s.TTLUS || st.HasPassed(read.DeadlineUS, nowUS+expiryMarginUS)
	})
	return may || act.closeProposed.Load()
}

// proposeMarker asks the leader whether an incarnation is still valid. It also returns a log position at or after all
// commands that were committed before the call.
func (w *Worker) proposeMarker(ctx context.Context, owner *wire.Owner) (position uint64, ok bool) {
	res, err := w.proposeAndWait(ctx, newMarker(owner))
	if err != nil {
		return 0, false
	}
	return res[0].GetPosition(), res[0].GetCode() == wire.Code_OK
}
