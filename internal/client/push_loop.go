package client

import (
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

var errPushesTaken = wire.Errorf(wire.Code_BAD_REQUEST, "the session's pushes go to OnPush or to another loop: receive them in one place")

// ReceivePushes passes the session's pushes and gaps to the callbacks, in order and on the caller's goroutine. As with
// OnPush, a push is acknowledged when its callback has returned. OnPush and OnGap are not called meanwhile.
//
// It returns nil when a callback has returned false. Otherwise it returns the error of ctx, or the session's error
// after the last push. The pushes that it has not passed on stay queued.
func (s *Session) ReceivePushes(ctx context.Context, onPush func(Push) bool, onGap func(Gap) bool) error {
	wake := make(chan struct{}, 1)
	if !s.beginPushLoop(wake) {
		return errPushesTaken
	}
	defer s.setHandlers(func() { s.pushLoop = nil })
	for ctx.Err() == nil {
		a, ok, err := s.takePushOrGap()
		switch {
		case err != nil:
			return err
		case !ok:
			select {
			case <-wake:
			case <-s.done:
			case <-ctx.Done():
			}
		case a.kind == actGap:
			if !onGap(a.gap) {
				return nil
			}
		case !s.passPush(a.push, onPush):
			return nil
		}
	}
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the wait for pushes has ended: %w", ctx.Err())
}

// beginPushLoop reserves the pushes for a loop, unless they have a receiver already.
func (r *runner) beginPushLoop(wake chan struct{}) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pushLoop != nil || r.onPush != nil {
		return false
	}
	r.pushLoop = wake
	return true
}

// takePushOrGap removes the oldest push or gap from the queue. If there is none, it returns the session's error, which
// is nil while the session lasts. A closed client takes nothing more, because it has sent its last acknowledgement.
func (r *runner) takePushOrGap() (_ action, ok bool, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.events, func(a action) bool { return a.kind == actPush || a.kind == actGap })
	if i < 0 || r.machine.ended == error(errClientClosed) {
		return action{}, false, r.machine.ended
	}
	a := r.takeEvent(i)
	r.inPush = a.kind == actPush
	return a, true, nil
}

// passPush calls fn with a push from takePushOrGap, and then counts the push as received.
func (r *runner) passPush(p Push, fn func(Push) bool) bool {
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.finishPush(p)
	}()
	return fn(p)
}
