package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/ingress"
)

// Listeners are clients that only read: they get pushes and may query. The log
// has no record of them, so a session can have thousands. When the session
// moves, or its owner is lost, they attach to the next owner, and get the
// missed pushes that are still in the push history or the outbox.

// listenOp returns the operation with which the actor adds a listener: a read-only client of which the log has no
// record. The operation activates the session if necessary. The channel receives whether the listener was added.
func listenOp(att *attachment, f *wire.AttachReq, loc *wire.Location, joined chan<- bool) op {
	refuse := func(code wire.Code, message string) {
		att.link.Bye(code, message)
		joined <- false
	}
	join := func(s *session) {
		if s.act.epoch != loc.GetEpoch() {
			// The activation may belong to a newer session with the same id, for which the
			// listener's access was not checked.
			refuse(wire.Code_RETRY, "the session has another owner: retry")
			return
		}
		if s.act.awaitsCloseHooks() {
			refuse(errDestroyed.Code, errDestroyed.Message)
			return
		}
		if old := s.queues[att.name]; old != nil {
			old.att.link.Bye(wire.Code_RETRY, "the client has attached again")
		}
		s.addClient(att)
		if !s.w.access.isGrantValid(s.id, att.grant) || !s.act.admitsLogin(att.grant) {
			s.removeClient(att.name)
			s.deactivateIfIdle()
			refuse(ingress.ErrCheckAgain.Code, ingress.ErrCheckAgain.Message)
			return
		}
		lost := f.GetEpoch() != 0 && f.GetEpoch() < s.act.epoch && s.w.live.IsLostInEpoch(s.id, s.act.epoch)
		s.sendAttached(att, false, lost)
		// A standby's request is old, so the listener may have received most of the history since.
		if f.GetStandby() && att.pushes.PauseIfBehind(&s.act.outbox) {
			s.requestAck(s.queues[att.name])
		}
		s.sendPushes(att)
		joined <- true
	}
	wake := activateOp(state.Summary{ID: f.GetSession(), Epoch: loc.GetEpoch(), Owner: loc.GetOwner()})
	return op{
		refuse: func() { refuse(wire.Code_FROZEN, "the session is moving: retry") },
		build: func(s *session) []*wire.Command {
			if s.act == nil {
				return wake.build(s)
			}
			join(s)
			return nil
		},
		local:  wake.local,
		before: wake.before,
		done: func(s *session, res []*wire.Result, err error) {
			wake.done(s, res, err)
			if s.act == nil {
				refuse(wire.Code_RETRY, "the session has another owner: retry")
				return
			}
			join(s)
		},
	}
}

// dismissListeners makes the listeners of a former activation attach again: the new activation
// may be of another session with the same id. s.mu is held.
func (s *session) dismissListeners() {
	for q := range s.clients() {
		if q.att.listens {
			s.removeClient(q.att.name)
			s.w.redirectListener(q.att, "the session has another owner now")
		}
	}
}

const (
	// listenersAtOnce is how many listeners may reconnect to other nodes without
	// delay. Further listeners are spaced listenerEvery apart: half the rate that
	// a node can accept.
	listenersAtOnce = 256
	listenerEvery   = time.Millisecond
)

// departures paces the reconnects of listeners to other nodes, across all
// sessions.
type departures struct {
	mu       sync.Mutex
	lastSlot time.Duration // the time slot of the latest listener; each may reconnect listenersAtOnce slots early
}

// reserveDelay returns how long the next listener must wait before it reconnects to another node. The delay is never 0,
// which browser clients would take for the loss of the node.
func (d *departures) reserveDelay(now time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastSlot = max(d.lastSlot, now) + listenerEvery
	return max(d.lastSlot-now-listenersAtOnce*listenerEvery, time.Microsecond)
}

// redirectListener ends the stream of a listener whose session has moved, with
// a delay for its reconnect.
func (w *Worker) redirectListener(att *attachment, message string) {
	wait := w.departures.reserveDelay(w.cfg.Clock.Now())
	_ = att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Bye{Bye: &wire.Bye{
		Code: wire.Code_MOVED, Message: message, RetryAfterUs: microseconds(wait),
	}}})
}
