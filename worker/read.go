package worker

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// A query runs on one version of the activation, taken after the query arrived
// and after its client's earlier writes (ARCHITECTURE.md, "Life of a read").
// The lease proves that the version was the session's latest at that time.
// Without a lease, or at the client's request, a marker proves it; see
// read_marker.go.

// readsMax bounds the unanswered queries of one stream. The client library
// keeps 512 outstanding, and may send them again while the earlier attempts are
// still in flight.
const readsMax = 1024

// leaseLeftMin is the least remaining lease time under which a query is
// answered: with less, the response would rarely arrive in time. A client
// counts from when it sent the query, so a slow handler needs more.
const leaseLeftMin = time.Millisecond

// read is a query in progress, with the snapshot of the state on which it runs. Its fields do not change once the
// handler has returned.
type read struct {
	s     *session
	act   *activation
	att   *attachment
	req   *request
	run   handlerRun
	state version
	label uint64 // names that state for the caches of apps
	view  handler.View
	// lastPush is the session's last push as of the state that the query reads. It is set only for a query from a node.
	lastPush wire.PushCursor
	// refusal, if set, is the query's outcome, and its handler does not run.
	refusal *wire.Error
	// isFollowed is set for a run of a followed query, whose user counts as a listener.
	isFollowed bool
	// lacksAnswer is set if the handler has not run because the authorization hook has failed.
	lacksAnswer bool
	reservation replyReservation
	resp        wire.Response
	// kind and frame wrap resp for sending. They are stored here to save allocations.
	kind  wire.ServerFrame_Response
	frame wire.ServerFrame
}

// admitQuery accepts a client's query, and returns it if the caller may run it now. It returns nil if the query was
// refused or must wait: for the client's earlier writes, for a rebuild of the activation, for an upgrade of the state,
// or for a commit in flight. startReadyQueries starts a waiting query later. s.mu is held.
func (s *session) admitQuery(q *queue, r *request) *read {
	if s.freeze != nil {
		return nil // the client resends the query: to the target, or here if the move aborts
	}
	if q.att.pendingQueries >= readsMax {
		s.refuseRequest(q, r, wire.Code_TOO_MANY, "too many queries without an answer")
		return nil
	}
	if s.shedRequest(q, r, s.w.demandOfQuery(s.id, r, q.att.grant.Key())) {
		return nil
	}
	q.att.pendingQueries++
	q.att.hold(r, heldQueryBytes)
	if s.isBehindWrite(q, r) || s.stale || s.upgrade.isPending(s) {
		q.reads = append(q.reads, r)
		return nil
	}
	rd := s.newRead(q, r)
	if rd == nil {
		q.reads = append(q.reads, r)
	}
	return rd
}

// isBehindWrite reports whether query r must wait for an earlier write of its
// client.
func (s *session) isBehindWrite(q *queue, r *request) bool {
	for seq, w := range q.bySeq {
		if seq < r.seq && !w.abandoned {
			return true
		}
	}
	return false
}

// newRead prepares a client's query to run on a snapshot of the activation's present state. It returns nil if the query
// must first wait for the result of a commit in flight. The caller then keeps the query in q.reads. s.mu is held.
func (s *session) newRead(q *queue, r *request) *read {
	if s.visible.holdsQueries(q) {
		return nil
	}
	c, ok := s.readContents(true)
	if !ok {
		s.startQueriesAfterResult(q)
		return nil
	}
	att := q.att
	r.att = att
	rd := s.bindClientQuery(r, c)
	rd.resp.Seq, rd.resp.Attempt, rd.resp.Epoch = r.seq, r.attempt, s.act.epoch
	rd.resp.Change, rd.resp.Settled = s.act.change, true
	if att.guest {
		rd.resp.LastPush = s.act.outbox.Last()
	}
	if !s.w.app.Method(r.method).Quick {
		if att.queries == nil {
			att.queries = make(map[uint64]*request)
		}
		att.queries[r.seq] = r
	}
	return rd
}

// bindClientQuery prepares a query of the attachment r.att to run on the activation's present state, with the given keys
// and items. s.mu is held.
func (s *session) bindClientQuery(r *request, c contents) *read {
	att := r.att
	rd := &read{s: s, act: s.act, att: att, req: r, refusal: s.upgrade.refusal(s)}
	rd.bind(s.w, c, handler.Fence{
		Session:  s.id,
		Epoch:    s.act.epoch,
		Client:   att.name[:len(att.client)],
		Seq:      r.seq,
		Identity: att.grant.GetIdentity(),
	})
	return rd
}

// startQueriesAfterResult makes the actor start a client's waiting queries as soon as no command of the session is in
// flight. It is called when the local replica is ahead of the activation. s.mu is held.
func (s *session) startQueriesAfterResult(q *queue) {
	if q.awaitsResult {
		return
	}
	q.awaitsResult = true
	s.enqueueOp(op{park: true, build: func(s *session) []*wire.Command {
		q.awaitsResult = false
		s.markStaleIfReplicaIsAhead()
		if s.queues[q.att.name] == q {
			s.startReadyQueries(q)
		}
		return nil
	}})
}

// bind takes the snapshot of the activation on which the query will run. The query takes over the view of keys and
// items, which runHandler closes.
func (rd *read) bind(w *Worker, c contents, fence handler.Fence) {
	rd.run, rd.state, rd.label = handlerRun{w: w, req: rd.req, fence: fence}, rd.act.versionWith(c), rd.act.label
	if rd.act.awaitsCloseHooks() && !rd.req.isNodesRead() {
		rd.refusal = errDestroyed
	}
}

// removeFromPending removes the query from its attachment's pending queries. s.mu is
// held.
func (rd *read) removeFromPending() {
	rd.att.pendingQueries--
	rd.att.release(rd.req)
	rd.reservation.release()
	if rd.att.queries[rd.req.seq] == rd.req {
		delete(rd.att.queries, rd.req.seq)
	}
}

// startReadyQueries starts a client's waiting queries, each on its own goroutine, except those that must still wait for
// an earlier write of that client or for a commit in flight. s.mu is held.
func (s *session) startReadyQueries(q *queue) {
	if s.service() != serviceServing || s.upgrade.isPending(s) {
		return
	}
	kept := q.reads[:0]
	for _, r := range q.reads {
		if s.isBehindWrite(q, r) {
			kept = append(kept, r)
		} else if rd := s.newRead(q, r); rd == nil {
			kept = append(kept, r)
		} else {
			s.w.spawn(rd.runAndRespond)
		}
	}
	clear(q.reads[len(kept):])
	q.reads = kept
}

// runAndRespond runs a query's handler and sends the response: at once if the worker's lease proves that the result is
// current, and otherwise after the leader has confirmed this owner. The session's mutex is not held.
func (rd *read) runAndRespond() {
	w := rd.s.w
	clock := w.cfg.Clock
	if !w.app.Method(rd.req.method).Quick { // a quick query runs on its stream's goroutine, so only one at a time
		rd.reservation = w.replyRooms.reserve(w.ctx, rd.att.grant.Key(), rd.req.method, clock.Now())
	}
	began := clock.Now()
	payload, err := rd.runHandler()
	rd.req.caller.markHandlerReturned(0)
	if rd.interruption(err) != nil {
		rd.askToRetry(errRetry)
		return
	}
	if err == handler.ErrNeedsUpgrade {
		rd.s.requestUpgrade()
		rd.askToRetry(errRetry) // the retry waits for the upgrade
		return
	}
	if wire.CodeOf(err) == wire.Code_NO_APP && rd.s.w.runsInApp(rd.req) {
		rd.askToRetry(wire.AsError(err))
		return
	}
	rd.resp.Payload, rd.resp.Code, rd.resp.Message = rd.outcome(payload, err)
	took := clock.Now() - began
	rd.reservation.observe(len(rd.resp.Payload), began+took)
	rd.recordRun(took, rd.resp.Payload, rd.resp.Code)
	if !rd.respondUnderLease(took) {
		rd.s.w.markers.addQuery(rd)
	}
}

var errRetry = wire.Errorf(wire.Code_RETRY, "retry")

// interruption returns a retryable error if the query's run has no outcome, and otherwise nil. Its argument is the
// handler's error. A run has no outcome if its state could not be read, or if it has failed while the worker stopped,
// which cancels the handler's context.
func (rd *read) interruption(handlerErr error) error {
	if rd.lacksAnswer || handlerErr != nil && rd.run.w.ctx.Err() != nil {
		return errRetry
	}
	return rd.state.failure()
}

// askToRetry ends a query without a result, and sends its client the given retryable error. The session's mutex is not
// held.
func (rd *read) askToRetry(why *wire.Error) {
	rd.s.mu.Lock()
	defer rd.s.mu.Unlock()
	if rd.checkCurrentOrRelease() {
		rd.removeFromPending()
		rd.sendRetry(why)
	}
}

// requestUpgrade makes the actor upgrade the session's state, after the app of a query has found it in an older version.
// s.mu is not held.
func (s *session) requestUpgrade() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.upgrade.request(s)
	s.wakeActor()
}

// outcome converts the results of the query's handler to the fields of its response.
func (rd *read) outcome(payload []byte, err error) (_ []byte, code wire.Code, message string) {
	switch {
	case err != nil:
		code, message = handler.ClassifyError(err)
		rd.run.w.logConcealed(rd.run.fence.Session, rd.req, code, message)
		return nil, code, message
	case len(payload) > wire.QueryReplyBytesMax && !rd.req.isNodesRead(): // all keys together fit a frame between nodes
		return nil, wire.Code_REPLY_TOO_LARGE,
			fmt.Sprintf("the reply has %d bytes, at most %d fit a frame: request less at a time", len(payload), wire.QueryReplyBytesMax)
	}
	return payload, wire.Code_OK, ""
}

// runHandler runs the handler, unless it is suspected of crashing earlier owners
// (see rerun.go).
func (rd *read) runHandler() (_ []byte, err error) {
	w, r := rd.run.w, rd.req
	defer rd.state.close()
	rd.view = handler.NewView(w.app, &rd.state, rd.label, rd.run.handlerRequest())
	if span := w.startSpan("query", r, &rd.run.fence); span != nil {
		defer func() { span.endQuery(err) }()
	}
	if rd.refusal != nil {
		return nil, rd.refusal
	}
	if err := rd.recheckBeforeQuery(); err != nil {
		return nil, err
	}
	if w.isSuspect(rd.act, r) {
		ctx := rd.view.Context()
		run := rd.act.guard.beginRun(ctx, rd.run.fence, r.old)
		if r.crashes = run == nil; r.crashes {
			return nil, w.crashedNodesError(rd.view.Session(), r.method)
		}
		defer rd.act.guard.endRun(ctx, run)
	}
	if w.app.Method(r.method).Quick {
		return w.runQuery(&rd.view, r)
	}
	limit := w.startTimeLimit(&rd.run.fence, r, true)
	payload, err := w.runQuery(&rd.view, r)
	limit.stop(err)
	if r.caller.err(0) == handler.ErrTimeLimit {
		return nil, handler.ErrTimeLimit
	}
	return payload, err
}

// respondUnderLease sends a query's response if enough of the worker's lease is left. The argument is how long the
// handler ran. If the session is no longer served here, it ends the query without a result. It reports false if the
// query is still unanswered, and the leader must confirm it.
func (rd *read) respondUnderLease(ran time.Duration) bool {
	s := rd.s
	if rd.req.confirmed || s.w.cfg.Lease == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !rd.checkCurrentOrRelease() {
		return true
	}
	// The clock is read here, in Lease: after the query arrived and after its
	// version was taken. A lease that holds now held then, because a fence is
	// permanent; so the version was the latest when it was taken.
	left, ok := s.w.leaseLeft(rd.act.owner.GetIncarnation())
	if !ok || left < max(leaseLeftMin, 2*ran) {
		return false
	}
	rd.removeFromPending()
	rd.resp.LeaseLeftUs = uint64(left.Microseconds())
	rd.sendResponse()
	return true
}

// leaseLeft returns the remaining time of an incarnation's lease, and whether
// queries may be answered under it.
func (w *Worker) leaseLeft(incarnation uint64) (left time.Duration, ok bool) {
	if w.cfg.Lease == nil || w.Incarnation() != incarnation || incarnation == 0 {
		return 0, false
	}
	return w.cfg.Lease(incarnation)
}

// checkCurrentOrRelease reports whether a query's result may still be sent: the activation on which it ran still
// serves, the session is not frozen, and the client is connected. If not, it ends the query, and sends RETRY if the
// client is still connected. s.mu is held.
func (rd *read) checkCurrentOrRelease() bool {
	s := rd.s
	q := s.queues[rd.att.name]
	if q != nil && q.att == rd.att && s.act == rd.act && s.freeze == nil {
		return true
	}
	rd.removeFromPending()
	if q != nil && q.att == rd.att {
		rd.sendRetry(errRetry)
	}
	return false
}

// sendRetry refuses a query with a retryable error. The response names the current epoch,
// because a client ignores responses from epochs older than it has seen, and
// would wait forever. s.mu is held.
func (rd *read) sendRetry(why *wire.Error) {
	epoch := rd.act.epoch
	if rd.s.act != nil {
		epoch = rd.s.act.epoch
	}
	rd.s.w.sendAndCountResponse(rd.att, &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{
		Seq: rd.req.seq, Attempt: rd.req.attempt, Epoch: epoch, Code: why.Code, Message: why.Message,
	}}})
}

func (rd *read) sendResponse() {
	rd.kind.Response = &rd.resp
	rd.frame.Kind = &rd.kind
	rd.s.w.sendAndCountResponse(rd.att, &rd.frame)
}
