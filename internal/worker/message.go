package worker

import (
	"cmp"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// The owner reads a session's messages from its local state machine, runs their handlers, and commits
// each outcome together with the message's removal; see store/message.go. Nobody waits for a
// message, so sessions cannot deadlock.

// inbox is the owner's progress in a session's messages.
type inbox struct {
	pending bool // the local state machine may have messages after delivered
	// delivered is the id of the last message whose Write has taken effect. The local state
	// machine may still hold that message.
	delivered uint64
	// refusal is the outcome of the message with the id refused, whose handler's writes the log
	// will not accept.
	refused uint64
	refusal *wire.Reply
	// retryAt is when the next delivery may begin, by the worker's clock. wakeups.poll starts it.
	retryAt time.Duration
	room    roomWait
	// unkept is the id of the last returned message that the session had no room to keep.
	unkept uint64
}

// roomWaitMax is how long a hook is retried while the log has no room for its writes. It is bounded,
// because the hooks of two sessions could wait for each other's inbox.
const roomWaitMax = 30 * time.Second

// roomWait limits the retries of one hook. The zero value has not waited yet.
type roomWait struct{ until time.Duration }

// shouldWait reports whether a hook whose writes were refused with code should run again.
func (w *roomWait) shouldWait(code wire.Code, now time.Duration) bool {
	if code != wire.Code_INBOX_FULL && code != wire.Code_BUDGET_EXCEEDED && code != wire.Code_QUOTA_EXCEEDED {
		return false
	}
	w.until = cmp.Or(w.until, now+roomWaitMax)
	return now < w.until
}

// delivery is a batch of messages. It implements batchSource.
type delivery struct {
	messages []*wire.Message
	unkept   uint64        // a copy of inbox.unkept
	replies  []*wire.Reply // of the handlers that have run
}

// takeMessageBatch returns a batch of the session's first messages, or nil. s.mu is held.
func (s *session) takeMessageBatch() *batch {
	if s.act == nil || !s.inbox.pending {
		return nil
	}
	var messages []*wire.Message
	var sum store.Summary
	if s.w.cfg.Clock.Now() >= s.inbox.retryAt {
		s.w.cfg.View(func(st *store.Store) {
			// A state machine that lags behind the epoch may hold messages that an earlier owner delivered.
			if sum, _ = st.Session(s.id); sum.Epoch == s.act.epoch {
				messages = st.Inbox(s.id, s.inbox.delivered, batchRequestsMax)
			}
		})
	}
	if len(messages) == 0 {
		s.inbox.pending = false
		return nil
	}
	s.keepActive()
	b := &batch{s: s, act: s.act, source: &delivery{messages: messages, unkept: s.inbox.unkept}}
	for _, m := range messages {
		r := s.w.newMessageRequest(m, m.GetExpiresUs() == sum.ExpiresUS && len(s.act.numbers) == 0)
		r.again, r.old = m.GetId() < s.act.epoch, s.act.guard.precedesEpoch(m.GetId()) // ids and epochs come from one counter
		if m.GetId() == s.inbox.refused && r.outcome == nil {
			r.outcome = s.inbox.refusal
		}
		b.reqs = append(b.reqs, r)
	}
	return b
}

// newMessageRequest returns the request that runs a message's handler or hook. expiring reports
// whether the announcement of an expiry still holds.
func (w *Worker) newMessageRequest(m *wire.Message, expiring bool) *request {
	r := &request{origin: handler.FromMessage, internal: true, seq: m.GetId(), cause: m.GetCause(), method: m.GetMethod(), payload: m.GetPayload(), event: &event{peer: m.GetFrom()}, traceparent: m.GetTraceparent()}
	switch {
	case m.GetExpiresUs() != 0:
		r.origin, r.method = handler.FromExpiry, "OnExpiry"
		if !expiring || !w.app.Hooks().Expiry {
			r.outcome = &wire.Reply{}
		}
	case m.GetFailure() != wire.Code_OK:
		r.origin, r.event = handler.FromUndeliverable, &event{peer: m.GetTo(), err: &wire.Error{Code: m.GetFailure(), Message: m.GetFailureText()}}
		if !w.app.Hooks().Undeliverable {
			r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
		}
	}
	return r
}

// messageClient returns the Client in the Fence of a message's handler or hook. These differ, because a session may send to itself.
func (r *request) messageClient() string {
	if r.origin == handler.FromUndeliverable {
		return "message to " + r.event.peer
	}
	return "message from " + r.event.peer
}

func (d *delivery) runHandlers(b *batch) {
	s := b.s
	for i, r := range b.reqs {
		w := b.invokeHandler(r, r.messageClient(), b.act.opener)
		if w == nil {
			if r.notRun != nil {
				s.mu.Lock()
				s.inbox.retryAt = s.w.cfg.Clock.Now() + alarmRetry
				s.mu.Unlock()
			}
			return
		}
		reply := w.GetReply()
		from := &wire.Delivery{Id: r.seq, Failure: reply.GetCode(), FailureText: wire.Clip(reply.GetMessage(), failureBytesMax)}
		if r.origin == handler.FromUndeliverable && reply.GetCode() != wire.Code_OK && (r.seq != d.unkept || !isMissingHook(reply)) {
			keep := keepMessage(b.over, d.messages[i], s.w.cfg.Wall())
			if keep == nil {
				s.mu.Lock()
				s.handleUnkeptMessage(r.seq, reply)
				s.mu.Unlock()
				return
			}
			w.Timers, from = []*wire.TimerChange{keep}, &wire.Delivery{Id: r.seq}
		}
		d.replies, w.Reply, w.Origin = append(d.replies, reply), nil, &wire.Write_Delivery{Delivery: from}
		if b.addWrite(w); b.isFull() {
			return
		}
	}
}

// unkeptRetry is the pause before a failed hook runs again whose message cannot be kept.
const unkeptRetry = 5 * time.Second

// handleUnkeptMessage handles a returned message that the session has no room to keep. If the application has a
// hook, the message and those behind it wait until the hook succeeds or there is room. Otherwise the next
// batch drops the message. s.mu is held.
func (s *session) handleUnkeptMessage(id uint64, hook *wire.Reply) {
	if !isMissingHook(hook) {
		if s.inbox.unkept != id {
			s.w.counters.add(HookFailed)
			s.w.cfg.Logger.Error("the hook for undeliverable messages failed, and the session has no room to keep the message; its inbox waits",
				"session", s.id, "code", hook.GetCode().Label(), "err", hook.GetMessage())
		}
		s.inbox.refused, s.inbox.retryAt = 0, s.w.cfg.Clock.Now()+unkeptRetry
		s.w.cfg.Clock.AfterFunc(unkeptRetry, func() {
			if s.w.ctx.Err() == nil {
				s.w.wakeups.wakeForMessages(s.id)
			}
		})
	}
	s.inbox.unkept = id
}

func (d *delivery) handleResults(b *batch, res []*wire.Result, err error) {
	s := b.s
	if err != nil {
		s.inbox.retryAt = s.w.cfg.Clock.Now() + overloadRetry
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN && s.act == b.act {
			s.deactivate(code, shutdownMessage)
		}
		return
	}
	for i, r := range b.reqs {
		if !b.applyResult(r, b.cmds[i], res[i]) {
			return
		}
		switch code := res[i].GetCode(); {
		case code == wire.Code_OK:
			s.inbox.delivered, s.inbox.room = r.seq, roomWait{}
			s.w.recordDelivery(s.id, d.messages[i], d.replies[i])
		case code == wire.Code_SEQ_MISMATCH && (i > 0 || s.stale): // the handler saw other state than the row's
		case code != wire.Code_SEQ_MISMATCH && r.origin == handler.FromUndeliverable && d.replies[i].GetCode() != wire.Code_OK:
			s.handleUnkeptMessage(r.seq, d.replies[i])
		case code == wire.Code_SEQ_MISMATCH, r.origin != handler.FromMessage && s.inbox.room.shouldWait(code, s.w.cfg.Clock.Now()):
			// A hook cannot return its message, so it waits for room.
			s.inbox.retryAt = s.w.cfg.Clock.Now() + alarmRetry
		default:
			s.inbox.refused, s.inbox.refusal = r.seq, &wire.Reply{Code: code, Message: refusalMessage(code)}
		}
	}
	if !s.stale {
		s.sendAllPushes()
	}
}

// recordDelivery counts a committed delivery, and logs a failure that no hook will see.
func (w *Worker) recordDelivery(session string, m *wire.Message, reply *wire.Reply) {
	failed := reply.GetCode() != wire.Code_OK
	switch {
	case m.GetExpiresUs() != 0 && failed:
		w.counters.add(HookFailed)
		w.cfg.Logger.Error("the expiry hook failed", "session", session, "code", reply.GetCode().Label(), "err", reply.GetMessage())
	case m.GetFailure() != wire.Code_OK && isMissingHook(reply):
		w.cfg.Logger.Error("a message has returned, and no hook is registered with Mux.OnUndeliverable", "session", session, "to", m.GetTo(), "method", m.GetMethod())
	case m.GetFailure() != wire.Code_OK && failed:
		w.counters.add(HookFailed)
		w.cfg.Logger.Error("the hook for undeliverable messages failed", "session", session, "code", reply.GetCode().Label(), "err", reply.GetMessage())
	case m.GetExpiresUs() != 0 || m.GetFailure() != wire.Code_OK:
	case failed:
		w.counters.add(MessageReturned)
	default:
		w.counters.add(MessageDelivered)
	}
}

// reportDroppedMessage logs and counts a dropped message on one node. A node that replays its log has no
// incarnation yet, and does not report the message again.
func (w *Worker) reportDroppedMessage(e store.Event) {
	if m := e.Message; e.Worker == w.cfg.ID && w.Incarnation() != 0 {
		w.counters.add(MessageDropped)
		w.cfg.Logger.Error("an undeliverable message is dropped", "from", m.GetFrom(), "to", m.GetTo(), "method", m.GetMethod(), "code", m.GetFailure().Label(), "err", m.GetFailureText())
	}
}
