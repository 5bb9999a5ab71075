package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// The owner reads a session's messages from its local replica, runs their handlers, and commits each outcome together
// with the message's removal; see store/message.go. Nobody waits for a message, so sessions cannot deadlock.

// inbox tracks how far the owner has got in delivering the messages that other sessions have sent to this one. The
// messages themselves are in the local replica.
type inbox struct {
	pending bool // the local replica may hold messages that are not delivered yet
	// delivered is the id of the last message whose Write has taken effect. The local replica may still hold that
	// message.
	delivered uint64
	// unkept is the id of the last undeliverable message whose hook failed, and that the session had no space to store.
	// It keeps that failure from being logged at each retry.
	unkept uint64
}

// messageSource is the workSource for messages from other sessions. It offers the oldest messages in the session's
// inbox. If one must be retried, those behind it wait.
type messageSource struct{}

func (messageSource) hasWork(s *session) bool { return s.inbox.pending }

func (src messageSource) offer(b *batch) {
	s := b.s
	if !s.inbox.pending || !s.isReady(src) {
		return
	}
	var messages []*wire.Message
	var sum state.Summary
	s.w.cfg.View(func(st *state.Reader) {
		// A state machine that lags behind the epoch may hold messages that an earlier owner delivered.
		if sum, _ = st.Session(s.id); sum.Epoch == s.act.epoch {
			messages = st.Inbox(s.id, s.inbox.delivered, batchRequestsMax)
		}
	})
	if s.inbox.pending = len(messages) > 0; s.inbox.pending {
		s.keepActive()
		if !b.takeTurn(messages[0].Caller()) {
			return
		}
	}
	for _, m := range messages {
		r := s.w.newMessageRequest(s.id, m, m.GetExpiresUs() == sum.ExpiresUS && len(s.act.numbers) == 0)
		r.again, r.old = m.GetId() < s.act.epoch, s.act.guard.precedesEpoch(m.GetId()) // ids and epochs come from one counter
		// A hook cannot return its message, so it waits for space.
		r.work, r.lane, r.policy = (delivery{m}), src, &messagePolicy
		if r.origin != handler.FromMessage && r.outcome == nil {
			r.policy = &hookPolicy
		}
		b.add(r)
	}
}

// newMessageRequest returns the request that handles an entry of a session's inbox. An ordinary message runs its
// handler, an undeliverable message runs the hook for those, and a notice of expiry runs the expiry hook. The boolean
// says whether the session is still about to expire; if not, such a notice runs nothing.
func (w *Worker) newMessageRequest(session string, m *wire.Message, expiring bool) *request {
	r := &request{
		origin:      handler.FromMessage,
		permission:  wire.Permission_PERMISSION_INTERNAL,
		seq:         m.GetId(),
		cause:       m.GetCause(),
		causedBy:    m.Caller(),
		method:      m.GetMethod(),
		payload:     m.GetPayload(),
		event:       &event{peer: m.GetFrom()},
		traceparent: m.GetTraceparent(),
	}
	switch {
	case m.GetExpiresUs() != 0:
		r.origin, r.method = handler.FromExpiry, "OnExpiry"
		if r.event.inApp = w.app.AppHooks(session).Takes(r.origin); !expiring || !r.event.inApp && !w.app.Hooks().Expiry {
			r.outcome = &wire.Reply{}
		}
	case m.GetFailure() != wire.Code_OK:
		r.origin, r.event = handler.FromUndeliverable, &event{
			peer: m.GetTo(),
			err:  &wire.Error{Code: m.GetFailure(), Message: m.GetFailureText()},
		}
		if r.event.inApp = w.app.AppHooks(session).Takes(r.origin); !r.event.inApp && !w.app.Hooks().Undeliverable {
			r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
		}
	}
	return r
}

// messageClient returns Fence.Client, a part of the idempotency key, for a message. The value differs between the
// receiver's handler and the sender's hook for undeliverable messages, because a session may send to itself.
func (r *request) messageClient() string {
	if r.origin == handler.FromUndeliverable {
		return "message to " + r.event.peer
	}
	return "message from " + r.event.peer
}

// delivery runs the handler or the hook of a message. It implements work.
type delivery struct{ message *wire.Message }

// run runs the handler or hook of a message, and returns the Write that removes the message from the inbox.
//
// If the hook for an undeliverable message fails or is missing, the Write stores the message for an operator. If the
// session already stores too many, the message and those behind it wait until the hook succeeds or there is space. Only
// if there is no hook either is the message dropped.
//
// A message that this build cannot read is stored likewise, so that a retry can deliver it. Without space it returns.
func (d delivery) run(b *batch, r *request) (*wire.Write, error) {
	w, err := b.invokeHandler(r, r.messageClient(), b.act.opener)
	if err != nil {
		return nil, err
	}
	reply := w.GetReply()
	from := &wire.Delivery{Id: r.seq, Failure: reply.GetCode(), FailureText: wire.Clip(reply.GetMessage(), failureBytesMax)}
	if r.unreadable || r.origin == handler.FromUndeliverable && reply.GetCode() != wire.Code_OK {
		switch keep := keepMessage(b.over, d.message, from, b.s.w.cfg.Wall()); {
		case keep == nil && (isMissingHook(reply) || r.origin == handler.FromMessage):
		case keep == nil:
			return nil, handler.ReplyError(reply)
		default:
			b.over.ChangeTimer(keep)
			w.Timers, from = []*wire.TimerChange{keep}, &wire.Delivery{Id: r.seq}
		}
	}
	w.Origin = &wire.Write_Delivery{Delivery: from}
	return w, nil
}

func (d delivery) finish(b *batch, r *request, _ *wire.Result, err error) {
	switch s := b.s; {
	case err == nil:
		s.inbox.delivered = r.seq
		s.w.recordDelivery(s.id, d.message, r.reply)
		if r.unreadable {
			s.w.cfg.Logger.Error("this build cannot read a message: see baton session show", "session", s.id, "err", r.reply.GetMessage())
		}
	case r.origin == handler.FromUndeliverable && s.inbox.unkept != r.seq:
		s.inbox.unkept = r.seq
		s.w.counters.add(HookFailed)
		s.w.cfg.Logger.Error("the hook for undeliverable messages failed, and the session has no room to keep the message; its inbox waits",
			"session", s.id, "code", wire.CodeOf(err).Label(), "err", errorMessage(err))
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
		w.cfg.Logger.Error(
			"a message has returned, and the application has neither Mux.OnUndeliverable nor onFailure",
			"session", session,
			"to", m.GetTo(),
			"method", m.GetMethod(),
		)
	case m.GetFailure() != wire.Code_OK && failed:
		w.counters.add(HookFailed)
		w.cfg.Logger.Error(
			"the hook for undeliverable messages failed",
			"session", session,
			"code", reply.GetCode().Label(),
			"err", reply.GetMessage(),
		)
	case m.GetExpiresUs() != 0 || m.GetFailure() != wire.Code_OK:
	case failed:
		w.counters.add(MessageReturned)
	default:
		w.counters.add(MessageDelivered)
	}
}

// reportDroppedMessage logs and counts a message that the store has dropped. All nodes see the event, and only the node
// that the event names reports it. A node that replays its log has no incarnation yet, and so does not report the
// message again.
func (w *Worker) reportDroppedMessage(e state.Event) {
	m := e.Message
	if e.Worker == w.cfg.ID && w.Incarnation() != 0 {
		w.counters.add(MessageDropped)
		w.cfg.Logger.Error(
			"an undeliverable message is dropped",
			"from", m.GetFrom(),
			"to", m.GetTo(),
			"method", m.GetMethod(),
			"code", m.GetFailure().Label(),
			"err", m.GetFailureText(),
		)
	}
}
