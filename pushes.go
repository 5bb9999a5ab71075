package baton

import (
	"context"
	"fmt"
	"iter"

	"github.com/baton-cluster/baton/internal/client"
)

// Pushes returns the session's pushes, in order:
//
//	for push, err := range session.Pushes(ctx) {
//		if err != nil {
//			return err
//		}
//		…
//	}
//
// The error is a [*GapError] where this client has missed pushes, and the loop may then continue. Any other error is
// the last element: it matches the error of ctx, or it is [Session.Err], after the pushes that had arrived. So the loop
// never ends without an error, unless you leave it.
//
// A push counts as received when the loop's body has finished with it. Pushes wait before the first loop and between
// two loops, as they wait for [Session.OnPush], so a later loop continues where an earlier one has ended.
//
// A session has one receiver of pushes. While another loop runs, or once OnPush was called, the loop gets
// [CodeBadRequest]. The function of [Session.OnGap] is not called during a loop.
func (s *Session) Pushes(ctx context.Context) iter.Seq2[Push, error] {
	return func(yield func(Push, error) bool) {
		onPush := func(p client.Push) bool { return yield(Push(p), nil) }
		onGap := func(g client.Gap) bool { return yield(Push{}, &GapError{Gap(g)}) }
		if err := s.s.ReceivePushes(ctx, onPush, onGap); err != nil {
			yield(Push{}, err)
		}
	}
}

// GapError is how [Session.Pushes] reports a [Gap]. It has no [Code], because no request has failed.
type GapError struct{ Gap }

// Error names the missed pushes.
func (e *GapError) Error() string {
	return fmt.Sprintf("the pushes %d to %d were missed: query the session's state", e.From, e.To)
}
