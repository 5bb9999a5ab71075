package worker

import (
	"fmt"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// batchRequestsMax bounds the requests in a batch. Larger batches amortize
// more, and waste more work when a request is refused.
const batchRequestsMax = 32

// batch holds requests that run in order, each on top of the writes of the
// earlier requests, and are proposed together. If the log refuses a request, it
// must also refuse all that may have seen its writes. So all Writes but
// the first set Write.Follows.
type batch struct {
	s     *session
	act   *activation
	reqs  []*request
	cmds  []*wire.Command
	over  *handler.Overlay // set while the handlers run
	bytes int              // of cmds, approximately
	// At most one of the following is set. Otherwise the requests are from clients.
	calls  []*callList // calls[i] is the list of reqs[i]
	source batchSource
	// refusal, if set, is the reply to all requests for the application, whose handlers do not run.
	refusal *wire.Error

	interrupt   chan struct{} // see Tx.Interrupted
	interrupted bool
	current     atomic.Pointer[handlerRun] // nil unless a handler is running
	spans       requestSpans
}

// batchSource runs a batch that has no caller: an alarm, messages, or a hook.
type batchSource interface {
	// runHandlers builds the batch's commands, without the session's mutex. It builds fewer
	// commands than there are requests if this node stops serving the session.
	runHandlers(b *batch)
	// handleResults handles the log's results, or its error. The session's mutex is held.
	handleResults(b *batch, res []*wire.Result, err error)
}

// takeNextBatch returns the next batch to run. The upgrade hook comes first, then join and leave hooks, so
// that a member's join precedes its calls. All other kinds of work take turns. s.mu is held.
func (s *session) takeNextBatch() *batch {
	if s.upgrade.isNeeded(s) {
		return s.upgrade.takeBatch(s)
	}
	if b := s.takePresenceBatch(); b != nil {
		return b
	}
	next := [...]func() *batch{s.takeClientBatch, s.takeAlarmOrSetTimer, s.takeMessageBatch, s.takeNodeCallBatch}
	for range next {
		s.turn = (s.turn + 1) % len(next)
		if b := next[s.turn](); b != nil {
			return b
		}
	}
	return nil
}

// takeClientBatch returns a batch of the clients whose next write in sequence has
// arrived, or nil. s.mu is held.
func (s *session) takeClientBatch() *batch {
	if s.act == nil {
		return nil
	}
	var reqs []*request
	// Range over the attached members, because s.queues may also hold thousands of
	// listeners. The map's random order lets all members take turns.
	for client := range s.act.numbers {
		if q, win := s.queues[client], s.act.windows[client]; q != nil && win != nil && !q.backoff.isPaused(s) {
			reqs = s.takeRequests(reqs, q, win.last)
		}
	}
	if len(reqs) == 0 {
		return nil
	}
	return &batch{s: s, act: s.act, reqs: reqs}
}

// takeRequests moves a client's requests that follow seq prev from its queue to reqs, while the batch
// has room. s.mu is held.
func (s *session) takeRequests(reqs []*request, q *queue, prev uint64) []*request {
	for others := len(reqs); len(reqs) < batchRequestsMax; {
		r := q.waiting[prev]
		if r == nil || r.cancel && others > 0 { // a Cancel cannot set Follows
			break
		}
		room := s.hasReplyRoom(q, reqs[others:], r)
		if !room && len(reqs) > others {
			break // r stays queued: this batch may free space in the reply cache
		}
		delete(q.waiting, prev)
		if !room {
			s.refuseCacheFull(q, r)
			break
		}
		r.running, r.att = true, q.att
		r.pushAck = max(r.pushAck, q.received)
		reqs = append(reqs, r)
		prev = r.seq
	}
	return reqs
}

// runHandlers runs the handlers in order, each on top of the buffered writes of the
// earlier handlers, and builds their commands. It ends early if the node stops
// serving the session: the client resends the rest to the next owner.
func (b *batch) runHandlers() {
	b.over = handler.NewOverlay(b.s.w.app, b.act, b.act.label)
	switch {
	case b.source != nil:
		b.source.runHandlers(b)
		return
	case b.calls != nil:
		b.runNodeCalls()
		return
	}
	for i, r := range b.reqs {
		if b.isFull() {
			b.requeueFrom(i)
			return
		}
		if r.cancel {
			b.cmds = append(b.cmds, &wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{
				Session: b.s.id, Epoch: b.act.epoch, Owner: b.act.owner,
				Client: r.client, Seq: r.seq, Prev: r.prev, Ack: r.ack,
			}}})
			continue
		}
		w := b.invokeHandler(r, string(r.client), b.act.clientIdentity(r.att.name))
		if w == nil {
			if r.notRun != nil {
				b.postponeFrom(i)
			}
			return
		}
		w.Origin = &wire.Write_Client{Client: &wire.ClientOrigin{Instance: r.client, Seq: r.seq, Prev: r.prev, Ack: r.ack, PushAck: r.pushAck}}
		b.addWrite(w)
	}
}

// requeueFrom puts the clients' requests from index i on back in their queues.
func (b *batch) requeueFrom(i int) {
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	for _, r := range b.reqs[i:] {
		if q := b.s.queues[r.att.name]; q != nil && b.s.act == b.act {
			b.s.requeueRequest(q, r)
		}
	}
}

// commitBatch proposes a batch's commands, and handles the results on the
// worker's reply executor.
func (s *session) commitBatch(b *batch) {
	b.spans.startCommit(len(b.cmds))
	s.w.propose(b.cmds, func(res []*wire.Result, err error) {
		b.spans.endCommit(res, err)
		s.w.replies.add(s.w.spawn, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			b.handleResults(s, res, err)
			if !s.isIdle() {
				s.w.spawn(s.runActor)
				return
			}
			s.busy = false
			s.removeIfIdle()
		})
	})
}

// propose submits commands to the log and updates the stall detector.
func (w *Worker) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.progress.beginProposal(w.cfg.Clock.Now())
	w.cfg.Log.Propose(cmds, func(res []*wire.Result, err error) {
		w.progress.endProposal(w.cfg.Clock.Now(), err == nil)
		done(res, err)
	})
}

// handleResults handles the log's results for the batch. s.mu is held.
func (b *batch) handleResults(s *session, res []*wire.Result, err error) {
	switch {
	case b.source != nil:
		b.source.handleResults(b, res, err)
		return
	case b.calls != nil:
		b.handleNodeCallResults(res, err)
		return
	}
	b.reportStreamCommits(res)
	if s.act != b.act {
		return // the activation has ended and has disconnected its clients, so no reply is due
	}
	if err != nil {
		b.failUnproposed(err)
		return
	}
	for i, r := range b.reqs {
		q := s.queues[r.att.name]
		if q != nil {
			delete(q.bySeq, r.seq)
		}
		if !b.handleRequestResult(q, r, b.cmds[i], res[i]) {
			return
		}
	}
	if s.stale {
		return
	}
	s.sendAllPushes()
	for q := range b.queues {
		s.requestAckOfLargeReplies(q)
		s.startReadyQueries(q)
	}
}

// queues yields the queue of each client of the batch that is still connected. s.mu is held.
func (b *batch) queues(yield func(*queue) bool) {
	for i, r := range b.reqs {
		if q := b.s.queues[r.att.name]; q != nil && (i == 0 || r.att != b.reqs[i-1].att) && !yield(q) {
			return
		}
	}
}

// handleRequestResult handles the result of one request. It reports whether this worker
// still serves the session.
func (b *batch) handleRequestResult(q *queue, r *request, cmd *wire.Command, res *wire.Result) bool {
	s := b.s
	if !b.applyResult(r, cmd, res) {
		return false
	}
	switch code := res.GetCode(); code {
	case wire.Code_OK:
		s.sendCommittedReply(q, r, res)
	case wire.Code_SEQ_MISMATCH, wire.Code_REPLY_GONE:
		// An earlier request was refused, or the row is ahead of the activation:
		// retry once the activation is rebuilt.
		s.stale = true
		if q != nil {
			s.requeueRequest(q, r)
		}
	case wire.Code_NOT_ATTACHED, wire.Code_DISPLACED:
		s.stale = true
		if q != nil {
			s.disconnectDisplacedClient(q.att.name, q)
		}
	default:
		if q != nil && (code == wire.Code_REPLY_CACHE_FULL || code == wire.Code_OUTBOX_FULL) {
			s.requestAck(q)
		}
		s.sendResponse(q, r, &wire.Response{Code: code, Message: refusalMessage(code)})
	}
	return true
}

// requeueRequest puts a request that had no effect back in its queue.
func (s *session) requeueRequest(q *queue, r *request) {
	if q.waiting[r.prev] != nil {
		s.sendResponse(q, r, &wire.Response{Code: wire.Code_BAD_REQUEST, Message: "another request has the same previous write"})
		return
	}
	r.running, r.cancel = false, r.cancel || r.giveUp
	r.caller.resetForRerun()
	q.bySeq[r.seq], q.waiting[r.prev] = r, r
}

// sendCommittedReply sends a committed reply, or holds it while the activation is stale.
func (s *session) sendCommittedReply(q *queue, r *request, res *wire.Result) {
	if q == nil {
		return
	}
	f := resultFrame(s.act.epoch, r.attempt, res.GetReply(), res.GetAfter())
	if s.stale {
		s.held = append(s.held, held{q.att, f})
		return
	}
	s.w.sendAndCountResponse(q.att, f)
}

func resultFrame(epoch uint64, attempt uint32, rep *wire.Reply, change uint64) *wire.ServerFrame {
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{
		Seq: rep.GetSeq(), Attempt: attempt, Epoch: epoch, Code: rep.GetCode(), Message: rep.GetMessage(),
		Payload: rep.GetPayload(), Settled: true, Change: change,
	}}}
}

// sendResponse sends a response that does not come from a committed command. Unless
// resp.Settled is set, the request's seq remains unused.
func (s *session) sendResponse(q *queue, r *request, resp *wire.Response) {
	if q == nil {
		return
	}
	resp.Seq, resp.Attempt = r.seq, r.attempt
	if s.act != nil {
		resp.Epoch = s.act.epoch
	}
	s.w.sendAndCountResponse(q.att, &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: resp}})
}

// failUnproposed fails the requests of a batch that could not be proposed.
func (b *batch) failUnproposed(err error) {
	s, code := b.s, wire.CodeOf(err)
	if code == wire.Code_SHUTTING_DOWN {
		s.deactivate(code, shutdownMessage)
		return
	}
	for _, r := range b.reqs {
		q := s.queues[r.att.name]
		if q != nil {
			delete(q.bySeq, r.seq)
		}
		s.sendResponse(q, r, &wire.Response{Code: code, Message: errorMessage(err)})
	}
	for q := range b.queues {
		s.startReadyQueries(q)
	}
}

// refusalMessage returns the error message for a code with which the state machine
// refused a command.
func refusalMessage(code wire.Code) string {
	switch code {
	case wire.Code_STATE_TOO_LARGE:
		return handler.ErrStateTooLarge.Message
	case wire.Code_VALUE_TOO_LARGE:
		return handler.ErrValueTooLarge.Message
	case wire.Code_BAD_KEY:
		return handler.ErrBadKey.Message
	case wire.Code_BUDGET_EXCEEDED:
		return "the cluster's byte budget is used up: close sessions or raise it"
	case wire.Code_REPLY_CACHE_FULL:
		return "too many replies are not acknowledged: read them, then retry"
	case wire.Code_OUTBOX_FULL:
		return "too many pushes are not received: let the client catch up, then retry"
	case wire.Code_INBOX_FULL:
		return "too many messages wait for a receiver, or too many have returned: call again later"
	case wire.Code_IDEMPOTENCY_KEY_REUSED:
		return "the idempotency key was used with another method or input: use a new key for each call"
	case wire.Code_TOO_MANY_KEYS:
		return "this credential has too many idempotency records in the session: call again when older records have expired"
	case wire.Code_TASK_SUPERSEDED:
		return "the task was cancelled, or a later attempt has begun"
	case wire.Code_TOO_MANY:
		return fmt.Sprintf("a session has at most %d alarms and tasks", wire.AlarmsMax)
	case wire.Code_QUOTA_EXCEEDED:
		return "this user, or this address, has as many sessions or bytes as it may: close sessions or delete keys first"
	case wire.Code_BAD_SECRET:
		return "the session's secret was replaced: get a new ticket"
	case wire.Code_REVOKED:
		return "this client's access was revoked: log in again to get new credentials"
	case wire.Code_TOKEN_USED:
		return "the open token was used already, and is valid for one session: get another one"
	case wire.Code_TOKEN_EXPIRED:
		return "the open token has expired: get another one"
	case wire.Code_RETRY:
		return "the cluster cannot accept this at the moment: retry"
	}
	return "refused by the cluster"
}
