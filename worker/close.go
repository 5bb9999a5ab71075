package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// A handler closes its session in two commits, so that its reply and its last pushes reach the
// clients first. The handler's Write marks the session as closing, and closes its streams. The session's owner, or its next
// owner, then runs the close hooks of the streams, and proposes Close.
//
// A close hook that fails is retried like all work. Meanwhile the session stays, but refuses all clients.

var errDestroyed = wire.Errorf(wire.Code_SESSION_CLOSED, "the application has closed the session")

// awaitsCloseHooks reports whether a handler has closed the session, and the close hook of a stream has yet to take effect.
// a may be nil.
func (a *activation) awaitsCloseHooks() bool {
	return a != nil && a.closing && slices.ContainsFunc(a.timers, func(t *wire.Timer) bool { return t.GetState().GetStream().AwaitsHook() })
}

// offerWhileClosing adds the next close hook to the batch. If none can run now, it adds the waiting calls, so that they get
// their refusal. s.mu is held.
func (b *batch) offerWhileClosing() {
	b.s.sendStreamOutput()
	streamSource{}.offerUrgent(b)
	for _, source := range [...]workSource{timerSource{}, nodeSource{}, clientSource{}} {
		if len(b.reqs) == 0 {
			source.offer(b)
		}
	}
}

// runsWhileClosing reports whether a request of a closing session runs its handler. Of the calls, only an operator's retry
// of failed work does.
func (r *request) runsWhileClosing() bool {
	return !r.policy.hasCaller || r.origin == handler.FromNode && r.method == wire.ResolveMethod
}

// closeAfterHandlerOp returns the operation with which the actor deletes a session, after a handler's request to close
// the session has been committed.
func closeAfterHandlerOp() op {
	return op{
		retry: true,
		build: func(s *session) []*wire.Command {
			return []*wire.Command{
				{Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner}}},
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			switch {
			case s.act == nil:
			case err != nil:
				s.deactivate(wire.Code_RETRY, "retry")
			case res[0].GetCode() == wire.Code_OK:
				s.deactivate(errDestroyed.Code, errDestroyed.Message)
			default:
				s.deactivateAfterRefusal(res[0].GetCode())
			}
		},
	}
}
