package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// waitingMax bounds the unanswered requests of one client instance at its
// owner. The client library keeps fewer outstanding.
const waitingMax = 128

// serveFrames feeds the stream's frames to the session until the stream ends.
func (w *Worker) serveFrames(att *attachment, id string) {
	for {
		f, err := att.link.Recv()
		if err != nil {
			return
		}
		s := w.findSession(id)
		if s == nil {
			return
		}
		if !s.handleFrame(att, f) {
			return
		}
	}
}

// handleFrame handles one frame of an attached client. It reports whether the
// stream continues.
func (s *session) handleFrame(att *attachment, f *wire.ClientFrame) bool {
	s.mu.Lock()
	q := s.queueOf(att)
	if q == nil || s.act == nil {
		s.mu.Unlock()
		return false
	}
	if isAboutSignals(f) && !att.isJoining() {
		peer := s.peerOf(att)
		s.mu.Unlock()
		passToRoom(peer, f)
		return true
	}
	rd := s.dispatchFrame(q, f)
	if !att.awaited && s.owesResponse(q) && s.w.Stalled() {
		s.sendAway(att)
	}
	s.mu.Unlock()
	switch {
	case rd == nil:
	case s.w.app.Method(rd.req.method).Quick:
		rd.runAndRespond()
	default:
		s.w.spawn(rd.runAndRespond)
	}
	return true
}

// heldMax bounds the cached replies that a session holds back while its activation is being rebuilt. Further replies
// are not sent, but are not lost: they stay in the deduplication window, and the client retries.
const heldMax = 1024

// dispatchFrame handles one frame of an attached client. If the frame is a query that can start now, dispatchFrame
// returns the query, and the caller runs it after unlocking s.mu. Otherwise it returns nil. s.mu is held.
func (s *session) dispatchFrame(q *queue, f *wire.ClientFrame) *read {
	switch f := f.GetKind().(type) {
	case *wire.ClientFrame_Request:
		return s.handleRequest(q, f.Request)
	case *wire.ClientFrame_Cancel:
		if !q.att.listens {
			s.handleCancel(q, f.Cancel)
		}
	case *wire.ClientFrame_PushAck:
		if r := q.att.queries[f.PushAck.GetQuery()]; r != nil {
			r.caller.abandon(errGaveUp)
		}
		s.handleAck(q, f.PushAck)
	case *wire.ClientFrame_StreamInput:
		s.handleStreamInput(q.att, f.StreamInput)
	case *wire.ClientFrame_Follow:
		s.handleFollow(q.att, f.Follow)
	case *wire.ClientFrame_FollowAck:
		q.att.following.handleAck(f.FollowAck)
	case *wire.ClientFrame_Close:
		if q.att.listens {
			q.att.link.Bye(wire.Code_NOT_READ_ONLY, "a listener cannot close the session")
			return nil
		}
		if q.att.permission < wire.Permission_PERMISSION_CLOSE {
			q.att.link.Bye(wire.Code_PERMISSION_DENIED, "this client may call the session, but not close it")
			return nil
		}
		s.enqueueLeave(q, closeOp(q.att))
	case *wire.ClientFrame_Detach:
		s.enqueueLeave(q, detachOp(q.att, true))
	case *wire.ClientFrame_Signal, *wire.ClientFrame_SignalsWanted:
		// It was sent on a warm stream before the pivot, or by a client that has yet to join, and is dropped.
	case *wire.ClientFrame_Confirm:
		// The client confirms that it has switched to this node. No action is needed.
	default:
		q.att.link.Bye(wire.Code_BAD_REQUEST, "unknown frame")
	}
	return nil
}

// enqueueLeave handles a client's Close or Detach frame: it cancels the client's running handlers and queues the given
// operation. It ignores such a frame if the client is leaving already. s.mu is held.
func (s *session) enqueueLeave(q *queue, o op) {
	if q.leaving {
		return
	}
	q.leaving = true
	s.leaveRoom(q.att, detachGrace)
	// Cancel the running handlers: the client has already failed its pending calls.
	for _, r := range q.bySeq {
		s.abandonRequest(q, r)
	}
	s.enqueueOp(o)
}

// abandonRequest cancels the handler of a request whose caller has stopped waiting. If
// the handler has not returned, the client's queries need not wait for it: none
// of its writes will be committed. s.mu is held.
func (s *session) abandonRequest(q *queue, r *request) {
	if r.running && r.caller.abandon(errGaveUp) {
		r.abandoned = true
		s.startReadyQueries(q)
	}
}

// handleRequest validates a client's call or query, and queues it. If it is a query that can start now, handleRequest
// returns the query, and the caller runs it after unlocking s.mu. Otherwise it returns nil. s.mu is held.
func (s *session) handleRequest(q *queue, f *wire.Request) *read {
	r := &request{
		client:      q.att.client,
		seq:         f.GetSeq(),
		prev:        f.GetPrev(),
		ack:         f.GetAck(),
		pushAck:     f.GetPushAck(),
		attempt:     f.GetAttempt(),
		again:       f.GetAttempt() > 1,
		old:         f.GetAttempt() > 2,
		confirmed:   f.GetConfirmed(),
		method:      f.GetMethod(),
		payload:     f.GetPayload(),
		traceparent: f.GetTraceparent(),
		permission:  q.att.handlerPermission(),
		tab:         q.att.authenticatedTab(),
	}
	if us := f.GetTimeoutUs(); us > 0 && us < timeoutUSMax {
		r.caller.expires = s.w.cfg.Clock.Now() + time.Duration(us)*time.Microsecond
	}
	if r.seq == 0 || r.prev >= r.seq || r.ack > r.seq {
		s.refuseRequest(q, r, wire.Code_BAD_REQUEST, "seq must be above prev and not below ack")
		return nil
	}
	q.att.recordPause(s, f.GetWaitedUs())
	if f.GetPushAck() > q.received {
		s.handlePushAck(q, f.GetPushAck())
	}
	if f.GetReadOnly() {
		return s.admitQuery(q, r)
	}
	if q.att.listens {
		s.sendResponse(
			q,
			r,
			&wire.Response{
				Code:    wire.Code_NOT_READ_ONLY,
				Settled: true,
				Message: "a listener may only query: attach to the session to call it",
			},
		)
		return nil
	}
	s.admitWrite(q, r)
	return nil
}

// timeoutUSMax is a century. Longer timeouts count as no timeout.
const timeoutUSMax = 100 * 365 * 24 * 3600 * 1_000_000

func (s *session) handleCancel(q *queue, f *wire.CancelReq) {
	r := &request{client: q.att.client, seq: f.GetSeq(), prev: f.GetPrev(), ack: f.GetAck(), cancel: true}
	if r.seq == 0 || r.prev >= r.seq || r.ack > r.seq {
		s.refuseRequest(q, r, wire.Code_BAD_REQUEST, "seq must be above prev and not below ack")
		return
	}
	s.admitWrite(q, r)
}

// admitWrite queues a client's call or cancellation for the actor. A repeat of a pending request is merged with that
// request, and a repeat of a committed request is answered from the deduplication window. s.mu is held.
func (s *session) admitWrite(q *queue, r *request) {
	if old := q.bySeq[r.seq]; old != nil {
		old.attempt = r.attempt
		switch {
		case r.cancel && old.running:
			old.giveUp = true
			s.abandonRequest(q, old)
		case r.cancel:
			old.cancel = true // the request has not started, so a Cancel is committed in its place
		}
		return
	}
	if s.replyFromCache(q, r) {
		return
	}
	if len(q.bySeq) >= waitingMax {
		s.refuseRequest(q, r, wire.Code_TOO_MANY, "too many requests without an answer")
		return
	}
	if other := q.waiting[r.prev]; other != nil {
		s.refuseRequest(q, r, wire.Code_BAD_REQUEST, "another request has the same previous write")
		return
	}
	if !r.cancel && s.shedRequest(q, r, s.w.demandOf(s.id, r, q.att.grant.Key())) {
		return
	}
	q.bySeq[r.seq], q.waiting[r.prev] = r, r
	q.att.hold(r, heldCallBytes)
	s.wakeActor()
}

// replyFromCache answers a request from the client's deduplication window, and reports whether it did. The answer is
// the stored reply, or an error if the client's later writes have made the request obsolete. s.mu is held.
func (s *session) replyFromCache(q *queue, r *request) bool {
	win := s.act.windows[string(r.client)]
	if win == nil {
		return false
	}
	if rep := win.replies[r.seq]; rep != nil {
		f := resultFrame(s.act.epoch, r.attempt, rep, s.act.change)
		if !s.stale {
			s.w.sendAndCountResponse(q.att, f)
		} else if len(s.held) < heldMax {
			s.held = append(s.held, held{q.att, f})
		}
		return true
	}
	if r.seq <= win.last || r.seq < win.ack {
		s.sendResponse(q, r, &wire.Response{Code: wire.Code_REPLY_GONE, Settled: true, Message: "the reply was acknowledged and dropped"})
		return true
	}
	if r.prev < win.last {
		// A write that this request does not know of was committed after its
		// predecessor.
		s.refuseRequest(q, r, wire.Code_SEQ_MISMATCH, "the previous write is not the last on record")
		return true
	}
	return false
}

// recheckQueues looks at all waiting requests again, for example after the activation was rebuilt. It answers the calls
// whose replies are now in the deduplication window, and starts the queries that need not wait any longer. s.mu is
// held.
func (s *session) recheckQueues() {
	s.noteChange()
	for _, q := range s.queues {
		for _, r := range q.waiting {
			if !r.running && s.replyFromCache(q, r) {
				q.remove(r)
			}
		}
		s.startReadyQueries(q)
	}
}
