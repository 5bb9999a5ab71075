package worker

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// The owner reads a session's messages from its local replica, runs their handlers, and commits each outcome together
// with the message's removal; see store/message.go. Nobody waits for a message, so sessions cannot deadlock.

const (
	// KeptMessagesMax and keptMessageBytesMax bound the returned messages that a session keeps because no hook has taken them, so
	// that space remains for its own alarms and keys. Further ones become dead letters.
	KeptMessagesMax     = 64
	keptMessageBytesMax = wire.StateBytesMax / 8
)

var (
	expiryRetry = wire.RetryTimer(wire.RetryOfExpiry, "")
	errExpiring = wire.Errorf(wire.Code_RETRY, "the session's TTL has ended, and its expiry hook has not finished: retry")
)

// messageSource is the workSource for messages from other sessions. It leaves out the senders that have a retry timer.
type messageSource struct{}

func (messageSource) hasWork(s *session) bool { return s.inbox.pending }

func (src messageSource) offer(b *batch) {
	s := b.s
	if !s.inbox.pending || !s.isReady(src) || !s.isReady(newWorkLane{}) {
		return
	}
	isFailing := map[senderLane]bool{}
	for _, t := range s.act.timers {
		if t.GetId().IsRetry() {
			isFailing[laneOfSender(t.GetId())] = true
		}
	}
	s.inbox.pending = false
	messages := s.readInbox(batchRequestsMax, func(sender senderLane) bool {
		s.inbox.pending = s.inbox.pending || !isFailing[sender]
		return !isFailing[sender] && s.isReady(sender)
	})
	if len(messages) == 0 {
		return
	}
	s.keepActive()
	if !b.takeTurn(messages[0].Caller()) {
		return
	}
	for _, m := range messages {
		b.add(s.newDelivery(m))
	}
}

// newRedelivery returns the request for the message of a retry timer, or nil if the local replica lags. s.mu is held.
func (s *session) newRedelivery(retry *wire.TimerID) *request {
	for _, m := range s.readInbox(1, func(sender senderLane) bool { return sender == laneOfSender(retry) }) {
		return s.newDelivery(m)
	}
	return nil
}

func (s *session) newDelivery(m *wire.Message) *request {
	r := &request{work: &delivery{message: m}, lane: messageSource{}, policy: &workPolicy, seq: m.GetId(), causedBy: m.Caller()}
	r.again, r.old = m.GetId() < s.act.epoch, s.act.guard.precedesEpoch(m.GetId()) // ids and epochs come from one counter
	s.aimAtMessage(r, m)
	return r
}

// aimAtMessage fills in a request so that it runs the handler of a message, the hook for a returned one, or the expiry hook.
func (s *session) aimAtMessage(r *request, m *wire.Message) {
	app := s.w.app
	r.origin, r.method, r.payload, r.event = handler.FromMessage, m.GetMethod(), m.GetPayload(), &event{peer: m.GetFrom()}
	r.permission, r.cause, r.traceparent = wire.Permission_PERMISSION_INTERNAL, m.GetCause(), m.GetTraceparent()
	switch {
	case m.GetExpiresUs() != 0:
		r.origin, r.method = handler.FromExpiry, "OnExpiry"
		r.event.inApp = app.AppHooks(s.id).Takes(r.origin)
		if t := app.TypeOf(s.id); t.OfApp && !t.IsKnown && !app.Hooks().Expiry { // as after a restore, before any app connects
			r.event.inApp = true
		}
		if !s.w.readSummary(s.id).IsExpiring {
			r.outcome = &wire.Reply{}
		} else if !r.event.inApp && !app.Hooks().Expiry {
			r.outcome = replyHookRemoved
		}
	case m.GetFailure() != wire.Code_OK:
		r.origin = handler.FromUndeliverable
		r.event = &event{peer: m.GetTo(), err: &wire.Error{Code: m.GetFailure(), Message: m.GetFailureText()}}
		r.event.inApp = app.AppHooks(s.id).Takes(r.origin)
		if !r.event.inApp && !app.Hooks().Undeliverable {
			r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
		}
	}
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
type delivery struct {
	message *wire.Message
	stays   bool // the run has failed, and is retried
}

func (d *delivery) run(b *batch, r *request) (*wire.Write, error) {
	if b.over.IsClosing() { // the session's end returns the message
		return nil, errNotFirst
	}
	w, err := b.invokeHandler(r, r.messageClient(), b.act.opener)
	if err != nil {
		return nil, err
	}
	m, reply := d.message, clipFailure(w.GetReply())
	isOverQuota := r.origin == handler.FromMessage && reply.GetCode() == wire.Code_QUOTA_EXCEEDED
	// The inbox that has no room may in turn wait for this message.
	mayDeadlock := r.origin != handler.FromExpiry && reply.GetCode() == wire.Code_INBOX_FULL &&
		b.state.Timer(m.RetryTimer()).GetState().GetFailures()+1 >= handler.ListedAfter
	d.stays = !r.hasEnded(reply) && !isOverQuota && !mayDeadlock
	if err := b.updateRetryTimer(r, w, m.RetryTimer(), !d.stays); err != nil {
		return nil, err
	}
	origin := &wire.Delivery{Id: r.seq, Stays: d.stays}
	w.Origin = &wire.Write_Delivery{Delivery: origin}
	isUnhandled := r.origin == handler.FromUndeliverable && reply.GetCode() == wire.Code_NO_HOOK && !m.IsDiscarded()
	switch {
	case d.stays:
		nameMessage(w.Timers[0].GetState().GetKept(), m)
	case isUnhandled && r.refusal == nil && b.keepMessage(w, m):
	case isUnhandled, mayDeadlock, r.origin == handler.FromMessage:
		origin.Failure, origin.FailureText = reply.GetCode(), reply.GetMessage()
	}
	return w, nil
}

func (d *delivery) finish(b *batch, r *request, _ *wire.Result, err error) {
	s := b.s
	if err == errTooManyRetries {
		s.pauseFor(laneOfSender(d.message.RetryTimer()), workRetryMax)
	}
	if err != nil {
		return
	}
	if !d.stays {
		s.inbox.remove(r.seq)
		s.inbox.pending = s.act != nil // later messages may have waited for this one
	}
	if r.origin == handler.FromExpiry { // the local replica may not show yet that the session's end has returned its messages
		s.pauseFor(messageSource{}, workRetry)
	}
	switch isOK := r.reply.GetCode() == wire.Code_OK; {
	case r.origin != handler.FromMessage && r.reply.GetCode() == wire.Code_NO_HOOK:
		s.w.cfg.Logger.Error("a message has returned, and the application has neither Mux.OnUndeliverable nor onFailure",
			"session", s.id, "to", d.message.GetTo(), "method", d.message.GetMethod())
	case r.origin != handler.FromMessage && !isOK:
		s.w.counters.add(HookFailed)
	case r.origin != handler.FromMessage, d.stays:
	case isOK:
		s.w.counters.add(MessageDelivered)
	default:
		s.w.counters.add(MessageReturned)
	}
}

// nameMessage adds the method and the other session of a message to the record that lists it, which may be nil.
func nameMessage(kept *wire.FailedWork, m *wire.Message) {
	switch {
	case kept == nil:
	case m.GetFailure() == wire.Code_OK:
		kept.Method, kept.From = m.GetMethod(), m.GetFrom()
	default:
		kept.Method, kept.To = m.GetMethod(), m.GetTo()
	}
}

// keepMessage adds a timer to a Write that holds a returned message for an operator. It reports false if there are too many.
func (b *batch) keepMessage(w *wire.Write, m *wire.Message) bool {
	size := countTimers(b.over.Timers(), wire.TimerKind_TIMER_KIND_RETURNED)
	if size.Count >= KeptMessagesMax || size.Bytes >= keptMessageBytesMax {
		return false
	}
	id := &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_RETURNED, Name: fmt.Sprintf("%016x", m.GetCause())}
	keep := b.s.planHold(id, &wire.TimerState{Cause: m.GetCause()}, &wire.Reply{Code: m.GetFailure(), Message: m.GetFailureText()})
	keep.Payload, keep.KeepPayload = m.GetPayload(), false
	nameMessage(keep.State.Kept, m)
	b.over.ChangeTimer(keep)
	w.Timers = append(w.Timers, keep)
	return true
}

// keptMessage is the inverse of keepMessage. Release 0.5 has also kept messages that their receiver could not read.
func keptMessage(t *wire.Timer) *wire.Message {
	kept := t.GetState().GetKept()
	m := &wire.Message{From: kept.GetFrom(), To: kept.GetTo(), Method: kept.GetMethod(), Payload: t.GetPayload(), Cause: kept.GetCause()}
	if m.To != "" {
		m.Failure, m.FailureText = kept.GetError().GetCode(), kept.GetError().GetMessage()
	}
	return m
}

// reportDeadLetter logs a message that could neither be delivered nor return. All nodes see the event, and only the node
// that the event names reports it. A node that replays its log has no incarnation yet, and so does not report it again.
func (w *Worker) reportDeadLetter(e state.Event) {
	if e.Worker != w.cfg.ID || w.Incarnation() == 0 {
		return
	}
	m, text := e.Message, "a message can neither be delivered nor return: see baton session dead-letters"
	if e.Kind == state.EventMessageDropped {
		w.counters.add(MessageDropped)
		text = "an undeliverable message is dropped, because there are too many dead letters"
	}
	if m.GetTaskKey() != "" {
		w.cfg.Logger.Error("a session has ended with a task that had begun: see baton session dead-letters",
			"session", m.GetFrom(), "task", m.GetMethod(), "idempotency_key", m.GetTaskKey(), "is_listed", e.Kind == state.EventDeadLetter)
		return
	}
	w.cfg.Logger.Error(
		text,
		"from", m.GetFrom(),
		"to", m.GetTo(),
		"method", m.GetMethod(),
		"code", m.GetFailure().Label(),
		"err", m.GetFailureText(),
	)
}
